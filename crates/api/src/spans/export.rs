//! Sends finished spans to the collector in batches.
//!
//! `opentelemetry-otlp` and its SDK would add 11 crates and a thread to replace one batching loop and one
//! gRPC call. They also connect through tonic's channel, which ignores `HTTPS_PROXY`; etcd's exporter and our
//! client honour it.

use std::time::Duration;

use client::{Client, Config, Error, HttpProxy};
use http::HeaderMap;
use prost::Message;
use proto::otlp::{
    ExportTraceServiceRequest, InstrumentationScope, Resource, ResourceSpans, ScopeSpans, Span,
};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

use super::{QUEUE, Tracer, TracingConfig, text};

const METHOD: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// Maximum size and delay of a batch. Source: OpenTelemetry's batch processor.
const BATCH: usize = 512;
const BATCH_TIME: Duration = Duration::from_secs(5);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for the last export, so that an unreachable collector cannot block shutdown.
const FINAL_EXPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The export task. It ends once all [`Tracer`]s are dropped.
pub(crate) struct Exporter(JoinHandle<()>);

impl Exporter {
    pub(crate) fn start(config: &TracingConfig) -> Result<(Tracer, Exporter), Error> {
        let collector = Client::new(Config {
            http_proxy: HttpProxy::from_environment(),
            ..Config::to([format!("http://{}", config.address)])
        })?;
        let mut attributes = vec![text("service.name", config.service_name.as_bytes())];
        if !config.instance_id.is_empty() {
            attributes.push(text("service.instance.id", config.instance_id.as_bytes()));
        }
        tracing::info!("distributed tracing setup enabled");
        let (ended, spans) = mpsc::channel(QUEUE);
        let tracer = Tracer { ended, sampled_per_million: config.sampled_per_million };
        Ok((tracer, Exporter(tokio::spawn(export(collector, Resource { attributes }, spans)))))
    }

    /// Waits up to [`FINAL_EXPORT_TIMEOUT`] for the remaining spans to be exported.
    pub(crate) async fn finish(self) {
        timeout(FINAL_EXPORT_TIMEOUT, self.0).await.ok();
    }
}

async fn export(collector: Client, resource: Resource, mut spans: mpsc::Receiver<Span>) {
    while let Some(first) = spans.recv().await {
        let until = Instant::now() + BATCH_TIME;
        let mut batch = vec![first];
        while batch.len() < BATCH
            && let Ok(Some(span)) = timeout_at(until, spans.recv()).await
        {
            batch.push(span);
        }
        let count = batch.len();
        let request = request_of(&resource, batch).encode_to_vec().into();
        let metadata = HeaderMap::new();
        let sending = collector.relay(METHOD, &metadata, request);
        let failure = match timeout(EXPORT_TIMEOUT, sending).await {
            Ok(Ok(_)) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the collector does not answer".to_owned(),
        };
        tracing::warn!(error = failure, spans = count, "failed to export traces");
    }
}

fn request_of(resource: &Resource, spans: Vec<Span>) -> ExportTraceServiceRequest {
    let scope = InstrumentationScope { name: "etcd".to_owned(), version: proto::version::RELEASE.to_owned() };
    let scope_spans = vec![ScopeSpans { scope: Some(scope), spans }];
    let resource = Some(resource.clone());
    ExportTraceServiceRequest { resource_spans: vec![ResourceSpans { resource, scope_spans }] }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prometheus::Registry;
    use proto::rpc::{Kind, Rpc};

    use super::*;
    use crate::config::{ApiConfig, MetricsLevel};
    use crate::grpc::metrics::GrpcMetrics;
    use crate::grpc::{Message as Outgoing, Router, Status};
    use crate::loopback_tests;

    #[tokio::test]
    async fn pending_spans_are_exported_at_shutdown() {
        let registry = Registry::new();
        let metrics = Arc::new(GrpcMetrics::register(&registry, MetricsLevel::Basic).unwrap());
        let mut router = Router::new(metrics, 1 << 20, Duration::from_secs(60));
        let (received, mut exports) = mpsc::channel(8);
        let export = &Rpc { service: "TraceService", name: "Export", path: METHOD, kind: Kind::Unary };
        router.any(export, move |_, mut inbound, out| {
            let received = received.clone();
            async move {
                let request = inbound.next::<ExportTraceServiceRequest>().await?.unwrap();
                received.send(request).await.unwrap();
                out.send(Outgoing::write(0, |_| {})).await
            }
        });
        let collector = loopback_tests::serve(ApiConfig::default(), router, registry);

        let config = TracingConfig {
            address: collector.address.clone(),
            service_name: "etcd".to_owned(),
            instance_id: "m0".to_owned(),
            sampled_per_million: 1_000_000,
        };
        let (tracer, exporter) = Exporter::start(&config).unwrap();
        for _ in 0..3 {
            tracer.begin("/etcdserverpb.KV/Put", &HeaderMap::new()).unwrap().end(&Status::OK);
        }
        drop(tracer);
        exporter.finish().await;
        let exported = exports.try_recv().unwrap().resource_spans.remove(0);
        assert_eq!(exported.resource.unwrap().attributes[1], text("service.instance.id", b"m0"));
        assert_eq!(exported.scope_spans[0].spans.len(), 3);
    }
}
