//! The life cycle of the member's process: bind, start, serve and shut down.

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use api::{BindError, Edge};
use disk::{Disk, RealDisk};
use golang::system_error;
use peer::PeerNetwork;
use server::{BootError, Config, Environment, FailureKind, Member, Metrics, Repair, Server, StopReason};
use settings::Settings;
use settings::feature_gates::{GATES, Stage};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinError;
use transport::ListenUrl;
use transport::tls::CertificatesInUse;

use crate::data_dir;
use crate::earlier_peers;
use crate::edge_config;
use crate::log;
use crate::logging::{self, Level};
use crate::member_config;
use crate::signals::{self, ImmediateExit, ShutdownSignal, ShutdownSignals};
use crate::unsynced_disk::UnsyncedDisk;
use crate::url::texts;
use crate::{
    advice, backups, banner, certificates, data_dir_watch, default_host, discovery, notify, restart,
};

/// The limit of the thread pool that reads large ranges. Its threads never exit, and the first is created at
/// start-up. So a range request cannot crash the member when the system refuses new threads.
const BLOCKING_THREADS_MAX: usize = 16;
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Runs the member until it stops. Does not return if a signal stops it.
pub fn run(mut settings: Settings) -> ExitCode {
    raise_descriptor_limit();
    // The first call may fork, which is cheap only now.
    server::low_priority::is_available();
    let immediate_exit =
        signals::ignore_others().and_then(|()| ImmediateExit::begin()).unwrap_or_else(|error| {
            logging::fatal_error(
                "failed to handle signals",
                &system_error::reason(&error),
                advice::CHECK_LIMITS,
            )
        });
    default_host::apply(&mut settings);
    data_dir::inspect(&mut settings);
    let building = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("etcd")
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_keep_alive(FOR_EVER)
        .build();
    let runtime = match building {
        Ok(runtime) => runtime,
        Err(error) => logging::fatal_error(
            "failed to start threads",
            &system_error::reason(&error),
            advice::CHECK_LIMITS,
        ),
    };
    match runtime.block_on(run_member(settings, immediate_exit)) {
        End::Signal(signal) => signal.end(),
        End::Removed => ExitCode::SUCCESS,
    }
}

enum End {
    Signal(ShutdownSignal),
    Removed,
}

async fn run_member(mut settings: Settings, immediate_exit: ImmediateExit) -> End {
    let metrics = Metrics::new();
    logging::export_metrics(&metrics);
    let data = data_dir::member_data(&settings);
    discovery::by_service_records(&mut settings, data).await.unwrap_or_else(|error| fail(&error));
    let certificates = CertificatesInUse::default();
    let (peers, clients) = bind(&settings, &metrics, &certificates);
    discovery::by_token(&mut settings, data).await.unwrap_or_else(|error| fail(&error));
    let settings = &settings;
    let config = member_config::build(settings, data).unwrap_or_else(|error| fail(&error));
    let backup_settings = settings.backups();
    let config = Config { archives_log: backup_settings.archive.is_some(), ..config };
    banner::log(settings, &config, data);
    banner::warn_of_large_requests(settings);
    banner::warn_of_profiles(settings);
    data_dir::warn_of_permissions(settings);
    let member = start(config, peers.clone(), metrics).await;
    let server = member.server.clone();
    logging::consult(server.conditions());
    if !server.is_hollow() {
        tokio::spawn(data_dir_watch::watch(server.clone()));
    }
    tokio::spawn(notify::while_repairing(server.clone()));
    export_build_metrics(settings, server.metrics());
    let backups = backups::start(backup_settings, &server);

    let (stop, stopping) = watch::channel(false);
    if let Err(error) = peers.serve(server.clone()) {
        logging::fatal_error("listener failed", &system_error::reason(&error), advice::CHECK_LIMITS);
    }
    let (is_ready, ready) = oneshot::channel::<()>();
    let (has_metrics, metrics_served) = oneshot::channel::<()>();
    let serves_when_ready = async move {
        // This future is first polled once the metrics listeners are served.
        drop(has_metrics);
        // The sender is dropped only if the member stops before it is ready; the listeners then stop too.
        let _ = ready.await;
    };
    let mut clients = tokio::spawn(clients.serve(server.clone(), serves_when_ready, wait_for_stop(stopping)));
    log_serving(settings, &server);
    tokio::spawn(certificates::check_periodically(certificates, server.clone()));

    let peers_have_called = earlier_peers::wait(server.config(), data, server.stopping());
    // Until the member is ready, a signal ends the process immediately, without a leadership transfer.
    tokio::select! {
        _ = async { tokio::join!(member.ready(), peers_have_called, metrics_served) } => {}
        served = &mut clients => ended_early(served),
    }
    // Do not announce readiness if the member has failed in the meantime.
    let reason = server.stopping().borrow().clone();
    if let Some(StopReason::Failed(_) | StopReason::Restart) = reason {
        return on_stop(&server, reason);
    }
    let mut shutdown_signals = match ShutdownSignals::listen() {
        Ok(shutdown_signals) => shutdown_signals,
        Err(error) => logging::fatal_error(
            "failed to handle signals",
            &system_error::reason(&error),
            advice::CHECK_LIMITS,
        ),
    };
    drop(immediate_exit);
    if server.stopping().borrow().is_none() {
        let _ = is_ready.send(());
        notify::ready();
    }

    let mut stopped = server.stopping();
    let end = tokio::select! {
        signal = shutdown_signals.next() => {
            log!(Level::Info, "received signal; shutting down", "signal" => signal.name());
            End::Signal(signal)
        }
        reason = stopped.wait_for(Option::is_some) => on_stop(&server, reason.ok().and_then(|reason| reason.clone())),
        served = &mut clients => ended_early(served),
    };
    log_closing(settings, "closing etcd server");
    if let End::Signal(_) = end {
        server.hand_over().await;
    }
    // Sending fails if the listeners have already stopped.
    let _ = stop.send(true);
    let served = tokio::select! {
        served = &mut clients => Some(served),
        () = server.cut_off() => {
            log!(Level::Info, "not connected to a quorum; stopping without waiting for pending requests");
            None
        }
    };
    // Stopping the member answers all pending requests.
    let _ = tokio::task::spawn_blocking(move || member.stop()).await;
    if let Some(backups) = backups {
        let _ = tokio::task::spawn_blocking(move || backups.stop()).await;
    }
    exit_on_listener_error(match served {
        Some(served) => served,
        None => clients.await,
    });
    log_peer_listeners(settings, "stopping serving peer traffic");
    let _ = tokio::task::spawn_blocking(move || peers.stop()).await;
    log_peer_listeners(settings, "stopped serving peer traffic");
    log_closing(settings, "closed etcd server");
    if let End::Removed = end {
        let help = format!(
            "its data cannot be used again. To let it rejoin: {}",
            Repair::Join(server.config().machine())
        );
        log!(Level::Warn, "stopped, because this member was removed from its cluster", "help" => help);
    }
    end
}

fn log_peer_listeners(settings: &Settings, text: &str) {
    for url in &settings.listen_peer_urls {
        log!(Level::Info, text, "address" => url.address());
    }
}

/// Exports the compiler version and the feature gates as metrics.
fn export_build_metrics(settings: &Settings, metrics: &Metrics) {
    metrics.server.go_version.with_label_values(&[env!("KELSON_RUSTC_VERSION")]).set(1);
    for gate in &GATES {
        let stage = match gate.stage {
            Stage::Alpha => "ALPHA",
            Stage::Beta => "BETA",
        };
        let enabled = settings.feature_gates.is_enabled(gate.name);
        metrics.server.feature_enabled.with_label_values(&[gate.name, stage]).set(i64::from(enabled));
    }
}

/// Waits until the value becomes true or its sender is dropped.
async fn wait_for_stop(mut stop: watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Starts the member on a blocking thread, because reading the data directory may take minutes.
async fn start(config: Config, network: Arc<PeerNetwork>, metrics: Metrics) -> Member {
    crate::unreadable_page::log_as_fatal(&config);
    let runtime = Handle::current();
    let disk: Arc<dyn Disk> = match config.unsafe_no_fsync {
        true => Arc::new(UnsyncedDisk(RealDisk)),
        false => Arc::new(RealDisk),
    };
    let environment = Environment { disk, network, metrics, ..Environment::default() };
    let member_config = config.clone();
    let starting = move || Member::start(member_config, environment, &runtime);
    match tokio::task::spawn_blocking(starting).await {
        Ok(Ok(member)) => member,
        Ok(Err(error)) => {
            let message = match &error {
                BootError::Corrupt(_) => "checkInitialHashKV failed",
                _ => "bootstrap failed",
            };
            log!(Level::Error, message, "error" => error.to_string());
            logging::fatal(advice::for_boot(&error, &config), &[("error", error.to_string().into())])
        }
        Err(error) => {
            logging::fatal_error("failed to start the member", &error.to_string(), advice::REPORT_BUG)
        }
    }
}

fn exit_on_listener_error(served: Result<io::Result<()>, JoinError>) {
    let error = match served {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    logging::fatal_error("listener failed", &error, advice::CHECK_LIMITS);
}

/// Exits after the client listeners have stopped unexpectedly, because clients can no longer reach the
/// member.
fn ended_early(served: Result<io::Result<()>, JoinError>) -> ! {
    exit_on_listener_error(served);
    logging::fatal_error("listener failed", "the client listeners have ended", advice::REPORT_BUG)
}

/// Handles a stop that no signal caused. Exits if the member failed, and restarts for a repair.
fn on_stop(server: &Server, reason: Option<StopReason>) -> End {
    match reason {
        Some(StopReason::Restart) => restart::now(),
        Some(StopReason::Failed(failure)) => {
            // The new start would get the same flags, and a forced one would remove the members that have joined since.
            let config = server.config();
            if failure.kind == FailureKind::Damage && config.auto_repair && !config.force_new_cluster {
                restart::for_damage();
            }
            let advice = advice::for_failure(&failure, server.config(), server.member_id());
            logging::fatal(advice, &[("error", failure.error.into())])
        }
        Some(StopReason::Removed | StopReason::Asked) | None => End::Removed,
    }
}

fn bind(
    settings: &Settings,
    metrics: &Metrics,
    certificates: &CertificatesInUse,
) -> (Arc<PeerNetwork>, Edge) {
    log!(
        Level::Info,
        "configuring peer listeners",
        "listen-peer-urls" => texts(&settings.listen_peer_urls)
    );
    let peers = edge_config::peer(settings).and_then(|mut config| {
        config.tls.in_use = certificates.clone();
        config.dial_tls.in_use = certificates.clone();
        PeerNetwork::start(config, &metrics.registry).map_err(|error| peer_error(&error))
    });
    let peers = peers.unwrap_or_else(|error| {
        log!(Level::Error, "creating peer listener failed", "error" => error);
        fail(&error)
    });
    log!(
        Level::Info,
        "configuring client listeners",
        "listen-client-urls" => texts(&settings.listen_client_urls)
    );
    let clients = edge_config::client(settings).and_then(|mut config| {
        config.tls.in_use = certificates.clone();
        bound(Edge::bind(config))
    });
    (peers, clients.unwrap_or_else(|error| fail(&error)))
}

fn bound(result: Result<Edge, BindError>) -> Result<Edge, String> {
    result.map_err(|error| match error {
        BindError::Listen { url, source } => listen_error(&url, &source),
        other => other.to_string(),
    })
}

fn peer_error(error: &peer::BindError) -> String {
    match error {
        peer::BindError::Listen { url, source } => listen_error(url, source),
        other => other.to_string(),
    }
}

/// Formats a bind error like Go's `net` package.
fn listen_error(url: &ListenUrl, source: &io::Error) -> String {
    let network = if url.scheme.is_unix() { "unix" } else { "tcp" };
    format!("listen {network} {}: bind: {}", url.address, system_error::reason(source))
}

/// Logs a start-up error and exits.
#[track_caller]
fn fail(error: &str) -> ! {
    logging::fatal_error(advice::START_FAILED, error, advice::CHECK_SETTINGS)
}

fn log_serving(settings: &Settings, server: &Server) {
    log!(
        Level::Info,
        "now serving peer/client/metrics",
        "local-member-id" => format!("{:x}", server.member_id().0),
        "initial-advertise-peer-urls" => texts(&settings.initial_advertise_peer_urls),
        "listen-peer-urls" => texts(&settings.listen_peer_urls),
        "advertise-client-urls" => texts(&settings.advertise_client_urls),
        "listen-client-urls" => texts(&settings.listen_client_urls),
        "listen-metrics-urls" => texts(&settings.listen_metrics_urls)
    );
}

fn log_closing(settings: &Settings, message: &str) {
    log!(
        Level::Info,
        message,
        "name" => settings.name,
        "data-dir" => settings.data_dir,
        "advertise-peer-urls" => texts(&settings.initial_advertise_peer_urls),
        "advertise-client-urls" => texts(&settings.advertise_client_urls)
    );
}

/// Raises the soft limit of open files to the hard limit, as Go programs do. The limit of client connections
/// is derived from it.
pub fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        // On failure, continue with the old limit.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    }
}
