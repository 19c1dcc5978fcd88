//! `defrag`: returns free database space to the file system, one member at a time.

use std::time::Instant;

use cobra::{Command, Exit, Invocation, Outcome, exit, print, print_diagnostic};
use golang::duration;

use super::endpoint::{CLUSTER, chosen};
use super::group;
use crate::connection::Session;
use crate::{hints, unfinished, wait};

pub static DEFRAG: Command = Command {
    name: "defrag",
    usage: "defrag",
    short: "Defragments the storage of the etcd members with given endpoints",
    group: Some(group::MAINTENANCE),
    persistent_flags: &[CLUSTER],
    moved: &[("--data-dir", "etcdutl defrag --data-dir DIR")],
    run: Some(|invocation| wait(run(invocation))),
    ..Command::EMPTY
};

async fn run(mut invocation: Invocation) -> Outcome {
    let session = Session::new(&mut invocation, &[]).await?;
    let mut failed = false;
    for endpoint in chosen(&session, &invocation).await? {
        let client = session.client_to(std::slice::from_ref(&endpoint)).await?;
        let start = Instant::now();
        let outcome = client.with_deadline(session.deadline()).defragment(&endpoint).await;
        let took = duration::format(start.elapsed());
        match outcome {
            Ok(_) => {
                let text = format!("Finished defragmenting etcd member[{endpoint}]. took {took}\n");
                print(text.as_bytes());
            }
            Err(error) => {
                failed = true;
                unfinished::explain_defrag(&error, &endpoint);
                let message = format!("Failed to defragment etcd member[{endpoint}]. took {took}. ({error})");
                print_diagnostic(hints::explain_at(&endpoint, &message));
            }
        }
    }
    if failed { Err(Exit::silent(exit::ERROR)) } else { Ok(()) }
}
