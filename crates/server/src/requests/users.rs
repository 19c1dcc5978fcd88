//! Logins, and the administration of users and roles.
//!
//! Source: etcd `server/etcdserver/v3_server.go`.

use apply::{Command, Outcome};
use auth::{Answer, AuthError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthenticateRequest, InternalAuthenticateRequest,
};

use crate::error::Error;
use crate::requests::server::Server;
use crate::state::passwords::random;
use crate::state::tokens::Tokens;

/// Number of random letters in a simple token.
const TOKEN_LETTERS: usize = 16;

impl Server {
    /// Proposes a command about users or roles and returns its result.
    pub async fn auth(&self, command: impl Into<auth::Command>) -> Result<Answer, Error> {
        let command = command.into();
        command.check_names()?;
        match self.propose(Command::Auth(command)).await? {
            Outcome::Auth(answer) => Ok(answer),
            other => unreachable!("an auth command was answered {other:?}"),
        }
    }

    /// Adds a user. Only the hash of the password is written to the log.
    pub async fn user_add(&self, mut request: AuthUserAddRequest) -> Result<Answer, Error> {
        if !request.options.is_some_and(|options| options.no_password) {
            self.confirm_admin().await?;
            request.hashed_password = self.hashed(std::mem::take(&mut request.password)).await?;
        }
        self.auth(request).await
    }

    /// Changes a user's password. Compat: an empty password is not hashed, so no password matches afterwards.
    pub async fn user_change_password(
        &self,
        mut request: AuthUserChangePasswordRequest,
    ) -> Result<Answer, Error> {
        if !request.password.is_empty() {
            self.confirm_admin().await?;
            request.hashed_password = self.hashed(std::mem::take(&mut request.password)).await?;
        }
        self.auth(request).await
    }

    /// Requires an admin, before any time is spent on hashing. Catches up with the leader before rejecting,
    /// because the caller may have just been granted the root role.
    async fn confirm_admin(&self) -> Result<(), Error> {
        if self.require_admin().is_err() {
            self.linearizable_view().await?;
        }
        self.require_admin()
    }

    async fn hashed(&self, password: String) -> Result<String, Error> {
        let hash =
            self.shared.accounts.passwords.hash(password, self.shared.local.config.bcrypt_cost).await?;
        Ok(STANDARD.encode(hash.ok_or(Error::PasswordTooLong)?))
    }

    /// Checks a user's password and returns a new token.
    pub async fn authenticate(&self, request: AuthenticateRequest) -> Result<String, Error> {
        let AuthenticateRequest { name, password } = request;
        self.linearizable_view().await?;
        let reject = |error: AuthError| {
            if error != AuthError::AuthNotEnabled {
                tracing::warn!(user = name, %error, "invalid authentication was requested");
            }
            error
        };
        loop {
            let auth = self.shared.accounts.auth.load_full();
            let hash = auth.password_hash(&name).map_err(reject)?;
            if !self.shared.accounts.passwords.matches(&name, &password, hash).await? {
                tracing::info!(user_name = name, "invalid password");
                return Err(reject(AuthError::AuthFailed).into());
            }
            let letters = token_letters();
            let command = InternalAuthenticateRequest {
                name: name.clone(),
                simple_token: letters.clone(),
                ..InternalAuthenticateRequest::default()
            };
            self.auth(command).await?;
            // The password may have been changed while it was compared.
            if self.shared.accounts.auth.load().revision() == auth.revision() {
                return self.token(&name, &letters, auth.revision());
            }
            tracing::info!("revision when password checked became stale; retrying");
        }
    }

    fn token(&self, user: &str, letters: &str, auth_revision: u64) -> Result<String, Error> {
        match &self.shared.accounts.tokens {
            Tokens::None => Err(AuthError::AuthFailed.into()),
            Tokens::Simple(tokens) => {
                // The token is already gone if the user was changed in the meantime.
                tokens.lock().find_by_prefix(letters).ok_or(Error::Auth(AuthError::AuthFailed))
            }
            Tokens::Jwt(jwt) => {
                let now = self.shared.local.clock.unix_time().as_secs();
                jwt.sign(user, auth_revision, now).map_err(|error| {
                    tracing::warn!(%error, user, "failed to sign a token");
                    Error::TokenNotSigned { reason: error.to_string() }
                })
            }
        }
    }
}

fn token_letters() -> String {
    const LETTERS: &[u8; 64] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijkl";
    random::<TOKEN_LETTERS>().map(|byte| char::from(LETTERS[usize::from(byte % 64)])).iter().collect()
}
