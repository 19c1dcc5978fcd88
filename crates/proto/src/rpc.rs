//! The RPCs of all services, listed at build time from the protobuf descriptors.

/// Every RPC that the `.proto` files declare.
pub static ALL: &[Rpc] = &include!("generated/rpcs.rs");

/// One method of a gRPC service.
#[derive(Debug)]
pub struct Rpc {
    /// The service's full name, such as `etcdserverpb.KV`.
    pub service: &'static str,
    /// The method's name, such as `Put`.
    pub name: &'static str,
    /// The HTTP/2 path, such as `/etcdserverpb.KV/Put`.
    pub path: &'static str,
    pub kind: Kind,
}

/// Whether the requests and responses of an RPC are streamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Unary,
    ServerStream,
    BidiStream,
}

/// Returns the RPC with this name, or `None` if no `.proto` file declares it.
pub fn find(service: &str, name: &str) -> Option<&'static Rpc> {
    ALL.iter().find(|rpc| rpc.service == service && rpc.name == name)
}
