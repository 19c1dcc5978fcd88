//! Flags of a single member: directories, URLs, timeouts and limits.

use crate::flag::{Flag, Section, Slot};

pub const FLAGS: &[Flag] = &[
    Flag::new("name", Section::Member, |s| Slot::Text(&mut s.name), "Human-readable name of this member."),
    Flag::new(
        "data-dir",
        Section::Member,
        |s| Slot::Text(&mut s.data_dir),
        "Directory that holds the member's data ('${name}.etcd' when empty).",
    ),
    Flag::new(
        "wal-dir",
        Section::Member,
        |s| Slot::Text(&mut s.wal_dir),
        "Directory for the write-ahead log (default: inside --data-dir).",
    ),
    Flag::new(
        "snapshot-count",
        Section::Member,
        |s| Slot::Uint(&mut s.snapshot_count),
        "Number of applied entries between raft snapshots (0 means 10000).",
    ),
    Flag::new(
        "heartbeat-interval",
        Section::Member,
        |s| Slot::Uint(&mut s.heartbeat_interval),
        "Interval between the leader's heartbeats, in milliseconds.",
    ),
    Flag::new(
        "election-timeout",
        Section::Member,
        |s| Slot::Uint(&mut s.election_timeout),
        "Milliseconds without a heartbeat before a follower starts an election.",
    ),
    Flag::new(
        "initial-election-tick-advance",
        Section::Member,
        |s| Slot::Bool(&mut s.initial_election_tick_advance),
        "Shorten the wait for the first election after a start.",
    ),
    Flag::new(
        "listen-peer-urls",
        Section::Member,
        |s| Slot::Urls(&mut s.listen_peer_urls),
        "URLs to listen on for other members.",
    ),
    Flag::new(
        "listen-client-urls",
        Section::Member,
        |s| Slot::Urls(&mut s.listen_client_urls),
        "URLs to listen on for clients: gRPC, and HTTP unless --listen-client-http-urls is given.",
    ),
    Flag::new(
        "listen-client-http-urls",
        Section::Member,
        |s| Slot::Urls(&mut s.listen_client_http_urls),
        "URLs to listen on for HTTP clients only; --listen-client-urls then serve gRPC only.",
    ),
    Flag::new(
        "max-snapshots",
        Section::Member,
        |s| Slot::Uint(&mut s.max_snapshots),
        "Snapshot files to keep (0 keeps all). Deprecated since 3.6.",
    ),
    Flag::new(
        "max-wals",
        Section::Member,
        |s| Slot::Uint(&mut s.max_wals),
        "Write-ahead log files to keep (0 keeps all).",
    ),
    Flag::new(
        "memory-mlock",
        Section::Member,
        |s| Slot::Bool(&mut s.memory_mlock),
        "Keep the database's pages in RAM.",
    ),
    Flag::new(
        "quota-backend-bytes",
        Section::Member,
        |s| Slot::Int(&mut s.quota_backend_bytes),
        "Database size in bytes from which new keys are refused (0 means 2 GiB; negative means no limit).",
    ),
    Flag::new(
        "maintenance",
        Section::Member,
        |s| Slot::Text(&mut s.maintenance),
        "'auto' keeps updates working at the quota and frees space by itself; 'etcd' behaves as etcd does.",
    ),
    Flag::new(
        "auto-repair",
        Section::Member,
        |s| Slot::Bool(&mut s.auto_repair),
        "Repair damaged or lost data without an operator. If false, damage is still found and never served.",
    ),
    Flag::new(
        "scrub-interval",
        Section::Member,
        |s| Slot::Duration(&mut s.scrub_interval),
        "How often the database file and the write-ahead log are read from the disk to find damage. 0 disables that.",
    ),
    Flag::new(
        "backend-bbolt-freelist-type",
        Section::Member,
        |s| Slot::Text(&mut s.backend_bbolt_freelist_type),
        "Type of the in-memory freelist: array or map.",
    )
    .inert("there is one freelist implementation, and the file format does not depend on it"),
    Flag::new(
        "backend-batch-interval",
        Section::Member,
        |s| Slot::Duration(&mut s.backend_batch_interval),
        "Maximum time before applied entries are written to the database file (0 means 100ms, or up to 5s for a steady trickle of small writes).",
    ),
    Flag::new(
        "backend-batch-limit",
        Section::Member,
        |s| Slot::Int(&mut s.backend_batch_limit),
        "Maximum number of operations before they are written to the database file (0 means 10000).",
    ),
    Flag::new(
        "response-budget-bytes",
        Section::Member,
        |s| Slot::Uint(&mut s.response_budget_bytes),
        "Memory for large responses (0 means a quarter of the process's limit, and at least 256 MiB).",
    ),
    Flag::new(
        "max-txn-ops",
        Section::Member,
        |s| Slot::Uint(&mut s.max_txn_ops),
        "Maximum number of operations in a transaction.",
    ),
    Flag::new(
        "max-request-bytes",
        Section::Member,
        |s| Slot::Uint(&mut s.max_request_bytes),
        "Maximum size of a client request, in bytes.",
    ),
    Flag::new(
        "max-concurrent-streams",
        Section::Member,
        |s| Slot::Uint32(&mut s.max_concurrent_streams),
        "Maximum number of concurrent streams per client connection.",
    ),
    Flag::new(
        "grpc-keepalive-min-time",
        Section::Member,
        |s| Slot::Duration(&mut s.grpc_keepalive_min_time),
        "Clients that ping more often than this are disconnected.",
    ),
    Flag::new(
        "grpc-keepalive-interval",
        Section::Member,
        |s| Slot::Duration(&mut s.grpc_keepalive_interval),
        "Idle time after which the server pings a client (0 disables pings).",
    ),
    Flag::new(
        "grpc-keepalive-timeout",
        Section::Member,
        |s| Slot::Duration(&mut s.grpc_keepalive_timeout),
        "Time to wait for the reply to a ping before closing the connection (0 disables pings).",
    ),
    Flag::new(
        "socket-reuse-port",
        Section::Member,
        |s| Slot::Bool(&mut s.socket_reuse_port),
        "Set SO_REUSEPORT on listening sockets.",
    )
    .in_file(&["socket-options", "reuse-port"]),
    Flag::new(
        "socket-reuse-address",
        Section::Member,
        |s| Slot::Bool(&mut s.socket_reuse_address),
        "Set SO_REUSEADDR on listening sockets.",
    )
    .in_file(&["socket-options", "reuse-address"]),
    Flag::new(
        "enable-grpc-gateway",
        Section::Member,
        |s| Slot::Bool(&mut s.enable_grpc_gateway),
        "Serve the JSON gateway under /v3.",
    ),
    Flag::new(
        "raft-read-timeout",
        Section::Member,
        |s| Slot::Duration(&mut s.raft_read_timeout),
        "Read timeout of peer connections (minimum 5s).",
    )
    .not_in_file(),
    Flag::new(
        "raft-write-timeout",
        Section::Member,
        |s| Slot::Duration(&mut s.raft_write_timeout),
        "Write timeout of peer connections (minimum 5s).",
    )
    .not_in_file(),
    Flag::new(
        "feature-gates",
        Section::Member,
        |s| Slot::Gates(&mut s.feature_gates),
        "Comma-separated Name=true|false pairs that enable or disable features. Known gates:",
    ),
];
