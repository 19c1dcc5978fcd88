//! The gRPC services, one per file. A handler checks the request, calls [`server::Server`] and encodes the
//! response.
//!
//! To add an RPC, declare it in a `.proto` file, write its handler, and list the handler in the `rpcs!` table of
//! its service. Its metric series and its route through the gRPC proxy follow from the declaration.

mod auth;
mod cluster;
mod election;
mod health;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod usage;
mod watch;

use crate::context::Services;
use crate::grpc::Router;

/// Adds the handlers of all services to `router`.
pub(crate) fn register(services: &Services, router: &mut Router) {
    auth::register(services, router);
    kv::register(services, router);
    watch::register(services, router);
    lease::register(services, router);
    cluster::register(services, router);
    maintenance::register(services, router);
    lock::register(services, router);
    election::register(services, router);
    usage::register(services, router);
    health::register(services, router);
    for rpc in proto::rpc::ALL {
        debug_assert!(router.serves(rpc), "{} has no handler", rpc.path);
    }
}

/// Registers methods of [`Services`] as the handlers of a service's RPCs.
///
/// In `"Compact" => unary(compact)`, `unary` is the [`Router`] method that fits the handler's signature.
macro_rules! rpcs {
    (@closure $services:ident, $handler:ident, $($argument:ident),*) => {{
        let services = $services.clone();
        move |$($argument),*| {
            let services = services.clone();
            async move { services.$handler($($argument),*).await }
        }
    }};
    (@unary $($handler:tt)*) => { rpcs!(@closure $($handler)*, call, request) };
    (@summarized_unary $($handler:tt)*) => { rpcs!(@closure $($handler)*, call, request) };
    (@server_stream $($handler:tt)*) => { rpcs!(@closure $($handler)*, call, request, out) };
    (@bidi_stream $($handler:tt)*) => { rpcs!(@closure $($handler)*, call, inbound, out) };
    ($services:ident, $router:ident, $service:expr, { $($name:literal => $add:ident($handler:ident),)* }) => {
        $($router.$add($service, $name, rpcs!(@$add $services, $handler));)*
    };
}
use rpcs;
