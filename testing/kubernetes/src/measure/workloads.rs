//! The actions that are timed. They poll with `resourceVersion=0`, which never waits for the store.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::failure::{Outcome, ensure};

use crate::bench::{Bench, SOON};
use crate::wait;

/// An object and a kind that nobody writes.
pub const GET_PATH: &str = "/api/v1/namespaces/default";
pub const LIST_PATH: &str = "/api/v1/namespaces";

/// Time limit for a deletion or a rollout.
const LIMIT: Duration = Duration::from_secs(600);

pub struct Reads {
    pub per_second: f64,
    pub p99_ms: f64,
}

/// Waits until the controllers and the scheduler work, and fills kubectl's discovery cache.
pub fn wait_for_controllers(bench: &Bench) -> Outcome {
    create_namespace(bench, "warm")?;
    bench.kubectl_output(&["-n", "warm", "create", "deployment", "warm", "--image=example.org/warm:1"])?;
    apply(bench, "warm", &applications(1))?;
    wait_for_ready_pods(bench, "warm", "warm", 1)
}

/// Sends one consistent read after the other for `time`.
pub fn read_in_a_row(bench: &Bench, path: &str, time: Duration) -> Outcome<Reads> {
    let mut client = bench.control_plane()?.admin();
    client.get(path)?.must(path)?;
    let (began, mut latencies) = (Instant::now(), Vec::new());
    while began.elapsed() < time {
        let sent = Instant::now();
        client.get(path)?.success()?;
        latencies.push(sent.elapsed());
    }
    let per_second = latencies.len() as f64 / began.elapsed().as_secs_f64();
    latencies.sort();
    Ok(Reads { per_second, p99_ms: latencies[latencies.len() * 99 / 100].as_secs_f64() * 1000.0 })
}

/// Lets two clients patch one object for `time`, so that updates conflict. Returns the patches per second.
pub fn patch_in_contention(bench: &Bench, time: Duration) -> Outcome<f64> {
    let (identity, began) = (bench.control_plane()?.identity(), Instant::now());
    let patch = |field: &str| {
        let (mut client, mut count) = (identity.client(), 0_u32);
        while began.elapsed() < time {
            count += 1;
            let change = json!({"data": {field: count.to_string()}});
            client.patch("/api/v1/namespaces/warm/configmaps/application-0", &change)?.success()?;
        }
        Outcome::Ok(count)
    };
    let (first, second) = std::thread::scope(|scope| {
        let second = scope.spawn(|| patch("second"));
        (patch("first"), second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    Ok(f64::from(first? + second?) / began.elapsed().as_secs_f64())
}

/// Creates a namespace, and waits for its service account.
pub fn create_namespace(bench: &Bench, name: &str) -> Outcome {
    let mut client = bench.control_plane()?.admin();
    client.post("/api/v1/namespaces", &json!({"metadata": {"name": name}}))?.must("create a namespace")?;
    let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default?resourceVersion=0");
    wait::until("the default account", SOON, || Ok(client.get(&account)?.success().map(drop)?))
}

/// Returns the objects of `count` applications, sorted by kind as Helm and Kustomize sort them.
pub fn applications(count: usize) -> Vec<Value> {
    let kinds = [
        json!({"kind": "ServiceAccount"}),
        json!({"kind": "Secret", "stringData": {"password": "open-sesame"}}),
        json!({"kind": "ConfigMap", "data": {"colour": "blue"}}),
        json!({"kind": "Service", "spec": {"ports": [{"port": 80}]}}),
    ];
    let mut objects = Vec::new();
    for mut object in kinds {
        for index in 0..count {
            object["apiVersion"] = "v1".into();
            object["metadata"] = json!({"name": format!("application-{index}")});
            objects.push(object.clone());
        }
    }
    objects
}

pub fn apply(bench: &Bench, namespace: &str, objects: &[Value]) -> Outcome {
    let manifests: String = objects.iter().map(|object| format!("---\n{object}\n")).collect();
    let arguments = ["-n", namespace, "apply", "-f", "-"];
    bench.kubectl(&arguments, Some(manifests.as_bytes()))?.must("kubectl apply").map(drop)
}

/// Deletes a namespace, and waits until it is gone.
pub fn delete_namespace(bench: &Bench, name: &str) -> Outcome {
    let (mut client, path) = (bench.control_plane()?.admin(), format!("/api/v1/namespaces/{name}"));
    client.delete(&path, &json!({}))?.must("delete a namespace")?;
    wait::until("the namespace is gone", LIMIT, || {
        let response = client.get(&format!("{path}?resourceVersion=0"))?;
        if response.status == 404 { Ok(()) } else { Err(response.text()) }
    })
}

/// Creates a deployment, and waits until all its pods are ready.
pub fn roll_out(bench: &Bench, pods: usize) -> Outcome {
    let labels = json!({"app": "web"});
    let deployment = json!({
        "metadata": {"name": "web"},
        "spec": {
            "replicas": pods,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [{"name": "web", "image": "example.org/web:1"}]},
            },
        },
    });
    let response =
        bench.control_plane()?.admin().post("/apis/apps/v1/namespaces/warm/deployments", &deployment)?;
    ensure!(response.status == 201, "create a deployment: {}", response.text());
    wait_for_ready_pods(bench, "warm", "web", pods)
}

fn wait_for_ready_pods(bench: &Bench, namespace: &str, deployment: &str, pods: usize) -> Outcome {
    let mut client = bench.control_plane()?.admin();
    let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/{deployment}?resourceVersion=0");
    wait::until("the pods are ready", LIMIT, || {
        let deployment = client.get(&path)?.must("get a deployment")?;
        if deployment["status"]["readyReplicas"] == pods {
            Ok(())
        } else {
            Err(deployment["status"].to_string())
        }
    })
}
