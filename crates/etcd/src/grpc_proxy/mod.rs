//! `etcd grpc-proxy start`: serves the client API by forwarding requests to members. [`api::proxy`]
//! implements it.
//!
//! Source: etcd `server/etcdmain/grpc_proxy.go`.

mod options;

use api::{BindError, Edge};
use cobra::{Command, Flag, Flags, Invocation, Outcome};
use golang::system_error;
use settings::log_options::LogOptions;

use crate::advice;
use crate::commands::{self, startup_failure};
use crate::log;
use crate::logging::{self, Level};
use crate::notify;

pub static COMMAND: Command = Command {
    name: "grpc-proxy",
    usage: "grpc-proxy <subcommand>",
    short: "grpc-proxy related command",
    subcommands: &[&START],
    ..Command::EMPTY
};

static START: Command = Command {
    name: "start",
    usage: "start",
    short: "start the grpc proxy",
    flags: &[
        Flag::text("listen-addr", "127.0.0.1:23790", "listen address"),
        Flag::text("discovery-srv", "", "domain name to query for SRV records describing cluster endpoints"),
        Flag::text("discovery-srv-name", "", "service name to query when using DNS discovery"),
        Flag::text("metrics-addr", "", "listen for endpoint /metrics requests on an additional interface"),
        Flag::bool("insecure-discovery", "accept insecure SRV records"),
        Flag::list("endpoints", &["127.0.0.1:2379"], "comma separated etcd cluster endpoints"),
        Flag::duration(
            "endpoints-auto-sync-interval",
            0,
            "etcd endpoints auto sync interval (disabled by default)",
        ),
        Flag::duration(
            "dial-keepalive-time",
            0,
            "keepalive time for client(grpc-proxy) connections (default 0, disable).",
        ),
        Flag::duration(
            "dial-keepalive-timeout",
            20,
            "keepalive timeout for client(grpc-proxy) connections (default 20s).",
        ),
        Flag::bool(
            "permit-without-stream",
            "Enable client(grpc-proxy) to send keepalive pings even with no active RPCs.",
        ),
        Flag::text(
            "advertise-client-url",
            "127.0.0.1:23790",
            "advertise address to register (must be reachable by client)",
        ),
        Flag::text(
            "resolver-prefix",
            "",
            "prefix to use for registering proxy (must be shared with other grpc-proxy members)",
        ),
        Flag::int("resolver-ttl", "specify TTL, in seconds, when registering proxy endpoints"),
        Flag::text("namespace", "", "string to prefix to all keys for namespacing requests"),
        Flag::bool(
            "enable-pprof",
            r#"Enable runtime profiling data via HTTP server. Address is at client URL + "/debug/pprof/""#,
        ),
        Flag::text("data-dir", "default.proxy", "Data directory for persistent data"),
        Flag::int("max-send-bytes", "message send limits in bytes (default value is 1.5 MiB)")
            .or(1536 * 1024),
        Flag::int("max-recv-bytes", "message receive limits in bytes (default value is math.MaxInt32)")
            .or(i32::MAX as i64),
        Flag::duration(
            "grpc-keepalive-min-time",
            5,
            "Minimum interval duration that a client should wait before pinging proxy.",
        ),
        Flag::duration(
            "grpc-keepalive-interval",
            7200,
            "Frequency duration of server-to-client ping to check if a connection is alive (0 to disable).",
        ),
        Flag::duration(
            "grpc-keepalive-timeout",
            20,
            "Additional duration of wait before closing a non-responsive connection (0 to disable).",
        ),
        Flag::text(
            "cert",
            "",
            "identify secure connections with etcd servers using this TLS certificate file",
        ),
        Flag::text("key", "", "identify secure connections with etcd servers using this TLS key file"),
        Flag::text(
            "cacert",
            "",
            "verify certificates of TLS-enabled secure etcd servers using this CA bundle",
        ),
        Flag::bool(
            "insecure-skip-tls-verify",
            "skip authentication of etcd server TLS certificates (CAUTION: this option should be enabled only for testing purposes)",
        ),
        Flag::text(
            "cert-file",
            "",
            "identify secure connections to the proxy using this TLS certificate file",
        ),
        Flag::text("key-file", "", "identify secure connections to the proxy using this TLS key file"),
        Flag::text(
            "trusted-ca-file",
            "",
            "verify certificates of TLS-enabled secure proxy using this CA bundle",
        ),
        Flag::list(
            "listen-cipher-suites",
            &[],
            "Comma-separated list of supported TLS cipher suites between client/proxy (empty will be auto-populated by Go).",
        ),
        Flag::bool("auto-tls", "proxy TLS using generated certificates"),
        Flag::text("client-crl-file", "", "proxy client certificate revocation list file."),
        Flag::uint(
            "self-signed-cert-validity",
            1,
            "The validity period of the proxy certificates, unit is year",
        ),
        Flag::text(
            "tls-min-version",
            "TLS1.2",
            "Minimum TLS version supported by grpc proxy. Possible values: TLS1.2, TLS1.3.",
        ),
        Flag::text(
            "tls-max-version",
            "",
            "Maximum TLS version supported by grpc proxy. Possible values: TLS1.2, TLS1.3 (empty defers to Go).",
        ),
        Flag::bool(
            "experimental-serializable-ordering",
            "Ensure serializable reads have monotonically increasing store revisions across endpoints.",
        ),
        Flag::text(
            "experimental-leasing-prefix",
            "",
            "leasing metadata prefix for disconnected linearized reads.",
        ),
        Flag::bool("experimental-enable-grpc-logging", "logging all grpc requests and responses"),
        Flag::bool("debug", "Enable debug-level logging for grpc-proxy."),
        Flag::uint32(
            "max-concurrent-streams",
            u32::MAX,
            "Maximum concurrent streams that each client can open at a time.",
        ),
    ],
    run: Some(start),
    ..Command::EMPTY
};

fn start(invocation: Invocation) -> Outcome {
    let flags = &invocation.flags;
    options::check(flags).map_err(startup_failure)?;
    let level = if flags.bool("debug") { Level::Debug } else { Level::Info };
    if logging::configure(LogOptions::at_level(level)).is_err() {
        unreachable!("the log's defaults are valid");
    }
    commands::serve(serve(flags))
}

/// Runs the proxy. Returns only on error.
async fn serve(flags: &Flags) -> Outcome {
    let address = flags.text("listen-addr");
    let edge = Edge::bind(options::edge(flags).map_err(startup_failure)?).map_err(|error| match error {
        BindError::Listen { url, source } => {
            startup_failure(format!("listen tcp {}: bind: {}", url.address, system_error::reason(&source)))
        }
        error => {
            logging::fatal_error("failed to create TLS listener", &error.to_string(), advice::CHECK_SETTINGS)
        }
    })?;
    log!(Level::Info, "listening for gRPC proxy client requests", "address" => address);
    let config = options::proxy(flags).await.map_err(startup_failure)?;
    if flags.bool("enable-pprof") {
        log!(Level::Warn, "/debug/pprof is not served: its profiles require the Go runtime");
    }
    log!(Level::Info, "started gRPC proxy", "address" => address);
    notify::ready();
    api::proxy::serve(edge, config).await.map_err(startup_failure)
}
