//! Background writes, which keep the store's revision moving as the node leases of a large cluster do.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::json;
use support::failure::{Failure, Outcome};

use crate::api_client::Identity;

/// Selects the written kind in the API server's metrics.
pub const METRIC_LABEL: &str = "resource=\"leases\"";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const WRITES_PER_SECOND: u32 = 200;
/// Several threads keep the rate even if single writes are slow.
const THREADS: u32 = 4;

/// Dropping the writer stops its threads.
pub struct Writer {
    began: Instant,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Outcome<u32>>>,
}

impl Writer {
    pub fn start(identity: &Identity) -> Outcome<Writer> {
        let mut writer = Writer { began: Instant::now(), stop: Arc::default(), threads: Vec::new() };
        for index in 0..THREADS {
            let (identity, stop, began) = (identity.clone(), Arc::clone(&writer.stop), writer.began);
            writer
                .threads
                .push(std::thread::Builder::new().spawn(move || write(&identity, index, began, &stop))?);
        }
        Ok(writer)
    }

    /// Returns the achieved writes per second. Fails if a write failed.
    pub fn stop(mut self) -> Outcome<f64> {
        self.stop.store(true, Ordering::Relaxed);
        let mut writes = 0;
        for thread in self.threads.drain(..) {
            writes += thread.join().map_err(|_| Failure("a writer panicked".to_owned()))??;
        }
        Ok(f64::from(writes) / self.began.elapsed().as_secs_f64())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Updates one lease in its turns, and skips the turns that it has missed. Returns the number of updates.
fn write(identity: &Identity, index: u32, began: Instant, stop: &AtomicBool) -> Outcome<u32> {
    let interval = Duration::from_secs(1) / WRITES_PER_SECOND;
    let (mut client, name) = (identity.client(), format!("background-{index}"));
    let mut lease = client.post(LEASES, &json!({"metadata": {"name": name}}))?.must("create a lease")?;
    let (mut due, mut writes) = (began + interval * index, 0);
    while !stop.load(Ordering::Relaxed) {
        while due < Instant::now() {
            due += interval * THREADS;
        }
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        writes += 1;
        lease["spec"]["holderIdentity"] = writes.to_string().into();
        lease = client.put(&format!("{LEASES}/{name}"), &lease)?.must("update a lease")?;
    }
    Ok(writes)
}
