//! The [`Client`] type, and the deadline, retries and token of a unary call.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::uri::PathAndQuery;
use prost::Message;
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;
use transport::dial::TcpDialer;

use crate::auth::Tokens;
use crate::config::Config;
use crate::connect::{CONNECT_TIMEOUT, Connector};
use crate::endpoint::{Endpoint, Security};
use crate::error::Error;
use crate::ping_interval::PingInterval;
use crate::pool::Pool;
use crate::retry::{self, Repeat};
use crate::tls::Tls;
use crate::transport::{InFlight, Transport};

/// A client for an etcd cluster. Clones share the connections.
#[derive(Clone)]
pub struct Client {
    pool: Arc<Pool>,
    config: Arc<Config>,
    tokens: Arc<Tokens>,
    ping_interval: PingInterval,
    limit: Limit,
}

#[derive(Clone, Copy)]
enum Limit {
    None,
    PerCall(Duration),
    At(Instant),
}

/// A failed attempt of a call, which may still be retried.
pub struct Warning<'a> {
    /// The gRPC path, such as `/etcdserverpb.KV/Range`.
    pub method: &'a str,
    /// The attempt's number, starting at 0.
    pub attempt: u32,
    /// The error from the member or the transport.
    pub error: String,
    /// The first endpoint, without its scheme.
    pub target: &'a str,
}

impl Client {
    /// Creates a client and reads its certificate files. Connections are opened by the first call.
    pub fn new(config: Config) -> Result<Client, Error> {
        let endpoints = config.endpoints.clone();
        if endpoints.is_empty() {
            return Err(Error::NoEndpoint);
        }
        if config.token.is_some() && config.user.is_some() {
            return Err(Error::TokenAndUser);
        }
        let ping_interval = PingInterval::new(config.keepalive_time);
        let pool = pool(&config, endpoints, &ping_interval)?;
        let tokens = Arc::new(Tokens::new(config.token.as_deref()));
        Ok(Client {
            pool: Arc::new(pool),
            config: Arc::new(config),
            tokens,
            ping_interval,
            limit: Limit::None,
        })
    }

    /// Returns a client with the same settings and token that connects only to `endpoint`.
    pub fn dial(&self, endpoint: &str) -> Result<Client, Error> {
        self.dial_all([endpoint])
    }

    /// Returns a client with the same settings and token that connects to `endpoints`.
    pub fn dial_all<T: AsRef<str>>(&self, endpoints: impl IntoIterator<Item = T>) -> Result<Client, Error> {
        let mut config = Config::clone(&self.config);
        config.endpoints = endpoints.into_iter().map(|text| Endpoint::parse(text.as_ref())).collect();
        if config.endpoints.is_empty() {
            return Err(Error::NoEndpoint);
        }
        let pool = pool(&config, config.endpoints.clone(), &self.ping_interval)?;
        Ok(Client { pool: Arc::new(pool), config: Arc::new(config), ..self.clone() })
    }

    /// Returns a clone that applies `timeout` to each call.
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { limit: Limit::PerCall(timeout), ..self.clone() }
    }

    /// Returns a clone that applies one `deadline` to all calls.
    pub fn with_deadline(&self, deadline: Instant) -> Client {
        Client { limit: Limit::At(deadline), ..self.clone() }
    }

    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.config.endpoints.iter()
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns a transport for the stubs of `proto`, which make calls without retries or a token.
    pub fn transport(&self) -> Transport {
        Transport::new(self.pool.clone())
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.limit {
            Limit::None => None,
            Limit::PerCall(timeout) => Some(Instant::now() + timeout),
            Limit::At(deadline) => Some(deadline),
        }
    }

    /// Runs `work`, and fails with [`Error::DeadlineExceeded`] if the deadline passes first.
    pub(crate) async fn run_until<T>(
        &self,
        deadline: Option<Instant>,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let Some(deadline) = deadline else { return work.await };
        // The member knows the deadline too, and may report it just before our timer fires.
        let is_late = |code| {
            let left = deadline.saturating_duration_since(Instant::now());
            code == Code::DeadlineExceeded || retry::is_expiry(code, Some(left))
        };
        match tokio::time::timeout_at(deadline, work).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) if !error.code().is_some_and(is_late) => Err(error),
            _ => Err(Error::DeadlineExceeded { last: self.pool.last_error(), unanswered: None }),
        }
    }

    /// Makes a unary call. Logs in first if necessary, and retries as far as `repeat` allows.
    pub(crate) async fn unary<Req, Res>(
        &self,
        method: &'static str,
        repeat: Repeat,
        request: Req,
    ) -> Result<Res, Error>
    where
        Req: Message + Clone + 'static,
        Res: Message + Default + 'static,
    {
        self.check_size(request.encoded_len())?;
        self.log_in().await?;
        let deadline = self.deadline();
        let in_flight = InFlight::default();
        let mut outcome =
            self.run_until(deadline, self.attempts(method, repeat, request, deadline, &in_flight)).await;
        if let Err(Error::DeadlineExceeded { last, unanswered }) = &mut outcome {
            *unanswered = in_flight.get().then_some(method);
            let latest = last.as_deref().map(|last| format!(" latest balancer error: {last}"));
            self.warn(method, 0, || {
                format!(
                    "rpc error: code = DeadlineExceeded desc ={}",
                    latest.as_deref().unwrap_or(" context deadline exceeded")
                )
            });
        }
        outcome
    }

    async fn attempts<Req, Res>(
        &self,
        method: &'static str,
        repeat: Repeat,
        request: Req,
        deadline: Option<Instant>,
        in_flight: &InFlight,
    ) -> Result<Res, Error>
    where
        Req: Message + Clone + 'static,
        Res: Message + Default + 'static,
    {
        let mut attempt = 0;
        loop {
            let pause = retry::pause_before(attempt, self.pool.len(), jitter());
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            let status = match self.attempt(method, request.clone(), deadline, in_flight).await {
                Ok(response) => return Ok(response),
                Err(status) => to_go_status(status),
            };
            self.warn(method, attempt, || Error::from(status.clone()).to_string());
            attempt += 1;
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if !retry::is_expiry(status.code(), left) {
                in_flight.set(false);
            }
            let again = attempt < retry::ATTEMPTS_MAX
                && (self.renews_token_after(&status).await?
                    || retry::timed_out_unproposed(&status, left)
                    || repeat.allows(&status, self.pool.len()));
            if !again {
                return Err(status.into());
            }
        }
    }

    async fn attempt<Req, Res>(
        &self,
        method: &'static str,
        request: Req,
        deadline: Option<Instant>,
        in_flight: &InFlight,
    ) -> Result<Res, Status>
    where
        Req: Message + 'static,
        Res: Message + Default + 'static,
    {
        let mut request = self.request(request);
        request.extensions_mut().insert(in_flight.clone());
        if let Some(deadline) = deadline {
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        }
        let mut grpc = self.grpc();
        let codec = ProstCodec::<Req, Res>::default();
        let response = grpc.unary(request, PathAndQuery::from_static(method), codec).await?;
        Ok(response.into_inner())
    }

    /// Opens a server stream. Does not retry, because only the caller knows where to resume.
    pub(crate) async fn server_streaming<Req, Res>(
        &self,
        method: &'static str,
        request: Req,
    ) -> Result<Streaming<Res>, Error>
    where
        Req: Message + 'static,
        Res: Message + Default + 'static,
    {
        self.renew_token().await?;
        let codec = ProstCodec::<Req, Res>::default();
        let path = PathAndQuery::from_static(method);
        match self.grpc().server_streaming(self.request(request), path, codec).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(to_go_status(status).into()),
        }
    }

    /// Wraps a message in a request with the API version and, if there is one, the token.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert("client-api-version", MetadataValue::from_static(proto::version::API));
        if let Some(token) = self.tokens.current() {
            metadata.insert("token", token);
        }
        request
    }

    pub(crate) fn grpc(&self) -> Grpc<Transport> {
        Grpc::new(self.transport())
            .max_decoding_message_size(self.config.max_recv_bytes)
            .max_encoding_message_size(usize::MAX)
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.pool
    }

    pub(crate) fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    fn warn(&self, method: &str, attempt: u32, error: impl FnOnce() -> String) {
        let Some(listener) = &self.config.on_warning else { return };
        let target = self.config.endpoints[0].as_str();
        let target = target.split_once("://").map_or(target, |(_, rest)| rest);
        listener(&Warning { method, attempt, error: error(), target });
    }
}

fn pool(config: &Config, endpoints: Vec<Endpoint>, ping_interval: &PingInterval) -> Result<Pool, Error> {
    let wants_tls = |endpoint: &Endpoint| match endpoint.security() {
        Security::Plain => false,
        Security::Tls => true,
        Security::AsConfigured => config.tls.is_some(),
    };
    // Compat: configured certificate files are read even if no endpoint uses TLS.
    let names_files = config.tls.as_ref().is_some_and(Tls::names_files);
    let tls = match names_files || endpoints.iter().any(wants_tls) {
        true => Some(config.tls.clone().unwrap_or_default().client_config()?),
        false => None,
    };
    let named = config.tls.as_ref().and_then(|tls| tls.server_name.clone());
    // Compat: grpc-go dials all endpoints directly if the first one is exempt from the proxy.
    let http_proxy = config.http_proxy.as_ref().filter(|proxy| proxy.applies_to(endpoints[0].authority()));
    let nodes = endpoints.into_iter().map(|endpoint| {
        let tls = tls.clone().filter(|_| wants_tls(&endpoint));
        let name = named.clone().unwrap_or_else(|| endpoint.server_name().to_owned());
        let connector = Connector {
            tls: tls.map(|tls| (tls, name)),
            tcp: TcpDialer::new(CONNECT_TIMEOUT),
            http_proxy: http_proxy.cloned(),
            ping_interval: ping_interval.clone(),
            keepalive_timeout: config.keepalive_timeout,
            keepalive_without_calls: config.keepalive_without_calls,
            windows: config.windows,
        };
        (endpoint, connector)
    });
    Ok(Pool::new(nodes.collect(), config.on_connection.clone()))
}

/// Rewrites tonic's error for an oversized response as grpc-go's. Returns other statuses unchanged.
pub(crate) fn to_go_status(status: Status) -> Status {
    let numbers = status
        .message()
        .strip_prefix("Error, decoded message length too large: found ")
        .and_then(|rest| rest.strip_suffix(" bytes"))
        .and_then(|rest| rest.split_once(" bytes, the limit is: "));
    match numbers {
        Some((found, limit)) => {
            let text = format!("grpc: received message larger than max ({found} vs. {limit})");
            Status::new(Code::ResourceExhausted, text)
        }
        None => status,
    }
}

/// Returns a number between 0 and 1 that is just random enough to spread out the retries of different
/// clients.
pub(crate) fn jitter() -> f64 {
    let nanos = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| d.subsec_nanos());
    f64::from(nanos % 1000) / 1000.0
}

/// Declares unary methods of [`Client`], each with its message types, gRPC path and retry policy.
macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident($request:ty) -> $response:ty: $method:literal, $repeat:ident;)*) => {
        /// The retry policy of each method, for [`Client::relay`](crate::Client::relay).
        pub(crate) const CALLS: &[(&str, $crate::retry::Repeat)] =
            &[$(($method, $crate::retry::Repeat::$repeat)),*];

        impl $crate::Client {
            $($(#[$doc])*
            pub async fn $name(&self, request: $request) -> Result<$response, $crate::Error> {
                self.unary($method, $crate::retry::Repeat::$repeat, request).await
            })*
        }
    };
}
pub(crate) use calls;
