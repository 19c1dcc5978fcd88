//! Identifies the caller, and checks permissions for requests that do not go through the log.
//!
//! The caller travels with the request, in the [`Server`] handle. A request that goes through the log is
//! checked when it is applied ([`apply::permission`]), so that every member reaches the same result.
//!
//! Source: etcd `server/etcdserver/v3_server.go`, `server/auth/store.go`.

use apply::permission;
use auth::{Access, AuthError, Caller};
use bytes::Bytes;
use lease::LeaseId;
use proto::etcdserverpb::TxnRequest;
use raft::Index;
use tokio::task::consume_budget;
use tokio::time::timeout;

use crate::error::Error;
use crate::requests::server::Server;
use crate::state::read_waiters::{ReadWaiter, Until};

/// The credentials that a client presents.
#[derive(Clone, Copy, Debug, Default)]
pub struct Credentials<'a> {
    pub token: Option<&'a [u8]>,
    /// Common name of a verified client certificate, if certificates identify users. Ignored if there is a
    /// token.
    pub common_name: Option<&'a str>,
}

impl Server {
    /// Returns a handle that acts as the user whom the credentials identify. The credentials are ignored
    /// while authentication is off.
    ///
    /// # Errors
    /// [`AuthError::InvalidAuthToken`] if the token is unknown or has expired.
    pub async fn with_credentials(&self, credentials: Credentials<'_>) -> Result<Server, Error> {
        let auth = self.shared.accounts.auth.load();
        if !auth.is_enabled() {
            return Ok(self.clone());
        }
        let caller = match credentials {
            Credentials { token: Some(token), .. } => {
                drop(auth);
                self.caller_of_token(token).await?
            }
            Credentials { common_name: Some(name), .. } => {
                Caller { user: name.to_owned(), auth_revision: auth.revision() }
            }
            Credentials { token: None, common_name: None } => Caller::default(),
        };
        Ok(Server { shared: self.shared.clone(), caller })
    }

    async fn caller_of_token(&self, token: &[u8]) -> Result<Caller, Error> {
        const UNKNOWN: Error = Error::Auth(AuthError::InvalidAuthToken);
        let token = std::str::from_utf8(token).map_err(|_| UNKNOWN)?;
        if let Some(index) = self.shared.accounts.tokens.index_of(token) {
            self.wait_for_index(index.ok_or(UNKNOWN)?).await.map_err(|_| UNKNOWN)?;
        }
        let revision = self.shared.accounts.auth.load().revision();
        self.shared.accounts.tokens.caller(token, revision, &self.shared.local.clock).ok_or(UNKNOWN)
    }

    /// Waits until `index` is applied. A client may present a token before this member has applied the entry
    /// that created the token.
    async fn wait_for_index(&self, index: Index) -> Result<(), Error> {
        let shared = &self.shared;
        if shared.consensus.raft.applied() >= index {
            return Ok(());
        }
        let (waiter, answered) = ReadWaiter::new(Until::Applied);
        shared.in_flight.apply_waiters.wait(index, vec![waiter], || shared.consensus.raft.applied());
        match timeout(shared.local.config.request_timeout(), answered).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::Timeout),
        }
    }

    pub fn is_auth_enabled(&self) -> bool {
        self.shared.accounts.auth.load().is_enabled()
    }

    /// Returns a handle with root's permissions, for requests of the member itself.
    pub(crate) fn as_root(&self) -> Server {
        let auth_revision = self.shared.accounts.auth.load().revision();
        let caller = Caller { user: auth::ROOT.to_owned(), auth_revision };
        Server { shared: self.shared.clone(), caller }
    }

    /// Rejects an anonymous caller if authentication is on.
    pub fn require_user(&self) -> Result<(), Error> {
        let is_nobody = self.caller == Caller::default();
        if is_nobody && self.shared.accounts.auth.load().is_enabled() {
            return Err(AuthError::UserEmpty.into());
        }
        Ok(())
    }

    /// Rejects a caller without the root role if authentication is on.
    pub fn require_admin(&self) -> Result<(), Error> {
        Ok(self.shared.accounts.auth.load().permit_admin(&self.caller)?)
    }

    /// Checks that the caller may read a range, given in its wire form.
    ///
    /// Call this after loading the view and before answering from it. Users and roles are published before
    /// the view, so the check is then at least as recent as the data.
    pub fn may_read(&self, key: &[u8], range_end: &Bytes) -> Result<(), Error> {
        Ok(self.shared.accounts.auth.load().permit(&self.caller, Access::Read, key, range_end)?)
    }

    /// Checks each of these keys as [`Server::may_read`] does.
    pub fn may_read_keys(&self, keys: &[Bytes]) -> Result<(), Error> {
        Ok(permission::permit_keys(&self.shared.accounts.auth.load(), &self.caller, Access::Read, keys)?)
    }

    /// Checks every range of a read-only transaction as [`Server::may_read`] does.
    pub fn may_read_txn(&self, txn: &TxnRequest) -> Result<(), Error> {
        Ok(permission::permit_ranges(&self.shared.accounts.auth.load(), &self.caller, txn)?)
    }

    /// Checks that the caller has `access` to all keys attached to these leases.
    pub async fn may_access_leased(&self, leases: &[LeaseId], access: Access) -> Result<(), Error> {
        let auth = self.shared.accounts.auth.load_full();
        if auth.permit_admin(&self.caller).is_ok() {
            return Ok(());
        }
        for lease in leases {
            let permit = |keys: Vec<Bytes>| Ok(permission::permit_keys(&auth, &self.caller, access, &keys)?);
            self.visit_leased_keys(*lease, permit).await?;
            consume_budget().await;
        }
        Ok(())
    }
}
