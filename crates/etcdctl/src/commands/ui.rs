//! `ui`: serves a page that shows the cluster in a browser.

use std::net::Ipv4Addr;

use cobra::{Command, Exit, Flag, Invocation, Outcome, exit, print, print_diagnostic};
use tokio::net::TcpListener;

use super::group;
use crate::connection::Session;
use crate::interrupt::Interrupt;
use crate::ui::{self, Guard, Monitor, Scope};
use crate::wait;

pub static UI: Command = Command {
    name: "ui",
    usage: "ui [options]",
    short: "Serves a read-only page that shows the cluster in a browser",
    long: "Serves a read-only page that shows the members, the space, what fills the store, the keys and their changes.

The page listens on 127.0.0.1 only. Its address contains a random token: whoever has the address can read all that
you can read. To open the page from another machine, forward the port with \"ssh -L\" or \"kubectl port-forward\".
Against Go's etcd, the command counts all keys, reads a sample of the values, and watches all writes while it runs.
",
    group: Some(group::UTILITY),
    flags: &[
        Flag::uint("port", 0, "port on 127.0.0.1 (default: a free one)"),
        Flag::bool("cluster", "also connect to the client URLs in the member list").on(),
    ],
    needs_full_name: true,
    run: Some(|invocation| wait(run(invocation))),
    ..Command::EMPTY
};

async fn run(mut invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Exit::bad_args("ui command accepts no arguments"));
    }
    let mut session = Session::new(&mut invocation, &[]).await?;
    session.silence_retries();
    let listener = listen(invocation.flags.uint("port")).await?;
    let client = session.client_before_login()?;
    match client.log_in().await {
        // A login needs a quorum. The page reports the outage, and later calls retry the login.
        Err(error) if ui::is_refusal(&error) => return Err(Exit::new(exit::BAD_CONNECTION, error)),
        Ok(()) | Err(_) => {}
    }
    let mut interrupt = Interrupt::new()?;
    let guard = Guard::with_random_token()?;
    let port = listener.local_addr()?.port();
    print(format!("http://127.0.0.1:{port}{}\n", guard.path()).as_bytes());
    print_diagnostic(format!(
        "Open this address in a browser. Keep it private: it gives read access with your credentials.\n\
         From another machine, first run \"ssh -L {port}:127.0.0.1:{port} HOST\". Press Ctrl-C to stop."
    ));
    let scope = if invocation.flags.bool("cluster") { Scope::AllMembers } else { Scope::GivenEndpoints };
    let (monitor, snapshots) = Monitor::new(client, session.endpoints(), scope, session.command_timeout());
    tokio::select! {
        () = monitor.run() => {}
        () = ui::serve(listener, guard, snapshots) => {}
        () = interrupt.received() => {}
    }
    Ok(())
}

async fn listen(port: u64) -> Result<TcpListener, Exit> {
    let port = u16::try_from(port).map_err(|_| Exit::bad_args(format!("--port {port} is above 65535")))?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
        Exit::error(format!("cannot listen on 127.0.0.1:{port}: {error}"))
            .with_hint(Some("choose another --port, or omit the flag to get a free port".to_owned()))
    })
}
