//! Tests of the usage report, and of who may read it.

use std::time::Duration;

use client::Client;
use proto::authpb::{Permission, permission::Type};
use proto::etcdserverpb::*;
use proto::kelsonpb::UsageReport;

use crate::put;
use crate::running::{Running, start};
use crate::users::{client, enable_auth};

/// Writes `key` as `writer` until `reader` sees a report in which the client `name` writes the key's prefix.
pub async fn report_naming(
    running: &Running,
    reader: &Client,
    writer: &Client,
    key: &str,
    name: &str,
) -> UsageReport {
    let named = async {
        loop {
            writer.put(put(key, "v")).await.unwrap();
            let report = reader.usage(&running.address).await.unwrap_or_default();
            if report.kinds_by_client.iter().any(|row| row.client == name && key.starts_with(&row.kind)) {
                return report;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), named).await.expect("the client is named")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_report_names_clients_to_those_who_may_read_all_keys() {
    let running = start().await;
    let anonymous = client(&running, "", "");
    let report = report_naming(&running, &anonymous, &anonymous, "/service/main/leader", "127.0.0.1").await;
    assert_eq!((&*report.kinds[0].kind, report.total.unwrap().objects), ("/service/main/", Some(1)));
    assert!(report.quota_bytes == 2 << 30 && report.db_size_bytes > 0 && report.header.unwrap().revision > 1);

    enable_auth(&anonymous).await;
    let (root, ann) = (client(&running, "root", "root's"), client(&running, "ann", "ann's"));
    report_naming(&running, &root, &ann, "a/own", "ann").await;
    let refusal =
        async |client: &Client| client.usage(&running.address).await.unwrap_err().message().to_owned();
    assert_eq!(refusal(&anonymous).await, "etcdserver: user name is empty");
    assert_eq!(refusal(&ann).await, "etcdserver: permission denied");

    let perm = Some(Permission { perm_type: Type::Read.into(), key: "\0".into(), range_end: "\0".into() });
    root.role_grant_permission(AuthRoleGrantPermissionRequest { name: "reader".into(), perm }).await.unwrap();
    assert_eq!(ann.usage(&running.address).await.unwrap().total.unwrap().objects, Some(2));
    let metrics = running.get("/metrics").await;
    assert!(!metrics.contains("/service/") && !metrics.contains("\"ann\""));
    running.end().await;
}
