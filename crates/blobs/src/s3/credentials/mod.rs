//! Finds credentials in the order of the AWS tools, and renews them before they expire.

mod profile;
mod role;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;

use super::address::Address;
use super::failure::Failure;
use super::http::Http;
use super::options::{S3Options, Secret};
use super::variables::Variables;
use role::Role;

pub use profile::Profile;

/// A role's credentials are renewed this long before they expire, or after half their life if that is later.
/// The metadata service has new ones at least 5 minutes early.
const RENEWAL_MARGIN: Duration = Duration::from_secs(240);

pub struct Credentials {
    source: Source,
    current: Mutex<Option<Current>>,
    /// Held during a renewal, so that concurrent requests share it.
    renewal: tokio::sync::Mutex<()>,
}

enum Source {
    Keys(Arc<AwsCredential>),
    WebIdentity(Role),
    /// The profile's keys if it has any, or else those of the container or machine.
    Profile(Profile, Option<Role>),
}

#[derive(Clone)]
struct Current {
    credential: Arc<AwsCredential>,
    renew_at: Instant,
    expires_at: Instant,
}

impl Credentials {
    /// Chooses the source without using it. `s3` is the client of the bucket's server.
    pub fn new(
        options: &S3Options,
        address: &Address,
        s3: &Http,
        variables: &Variables,
    ) -> Result<Credentials, String> {
        let source = if let Some(keys) = given_keys(options, variables)? {
            Source::Keys(keys)
        } else if let Some(role) = Role::of_web_identity(options, address, s3, variables)? {
            Source::WebIdentity(role)
        } else {
            Source::Profile(Profile::of(variables), Role::of_container_or_machine(variables)?)
        };
        Ok(Credentials { source, current: Mutex::default(), renewal: tokio::sync::Mutex::default() })
    }

    pub async fn get(&self) -> Result<Arc<AwsCredential>, Failure> {
        let _renewal = self.renewal.lock().await;
        let old = self.current.lock().clone();
        if let Some(old) = old.as_ref().filter(|old| Instant::now() < old.renew_at) {
            return Ok(old.credential.clone());
        }
        let (credential, life) = match (self.fetch().await, old) {
            (Ok(new), _) => new,
            (Err(_), Some(old)) if Instant::now() < old.expires_at => {
                (old.credential, old.expires_at - Instant::now())
            }
            (Err(why), _) => return Err(Failure::Other(why)),
        };
        let now = Instant::now();
        let renew_at = now + time_to_renewal(life);
        *self.current.lock() =
            Some(Current { credential: credential.clone(), renew_at, expires_at: now + life });
        Ok(credential)
    }

    /// Returns credentials and how long they may be used. A profile is read again for each request.
    async fn fetch(&self) -> Result<(Arc<AwsCredential>, Duration), String> {
        match &self.source {
            Source::Keys(keys) => Ok((keys.clone(), Duration::ZERO)),
            Source::WebIdentity(role) => role.fetch().await,
            Source::Profile(profile, role) => {
                let nowhere = |why| format!("no credentials in AWS_ACCESS_KEY_ID, nor in {profile}; {why}");
                match (profile.keys()?, role) {
                    (Some(keys), _) => Ok((keys, Duration::ZERO)),
                    (None, Some(role)) => role.fetch().await.map_err(nowhere),
                    (None, None) => Err(nowhere("AWS_EC2_METADATA_DISABLED is set".to_owned())),
                }
            }
        }
    }

    /// Call this after a refusal: the credentials may have been revoked.
    pub fn renew_at_next_use(&self) {
        if let Some(current) = &mut *self.current.lock() {
            current.renew_at = Instant::now();
        }
    }

    /// Returns the texts that must not appear in an error.
    pub fn secrets(&self) -> Vec<String> {
        let Some(Current { credential, .. }) = &*self.current.lock() else { return Vec::new() };
        [&credential.key_id, &credential.secret_key].into_iter().chain(&credential.token).cloned().collect()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

#[async_trait]
impl CredentialProvider for Credentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.get()
            .await
            .map_err(|failure| object_store::Error::Generic { store: "S3", source: Box::new(failure) })
    }
}

fn time_to_renewal(life: Duration) -> Duration {
    life.saturating_sub(RENEWAL_MARGIN).max(life / 2)
}

/// Returns the keys of the options. Each falls back on its variable, as in k3s.
fn given_keys(options: &S3Options, variables: &Variables) -> Result<Option<Arc<AwsCredential>>, String> {
    let either = |option: &Option<Secret>, name: &str| match option {
        Some(_) => Ok(option.clone()),
        None => variables.parse(&[name]),
    };
    // The variable's token belongs to the variable's key.
    let token = match options.access_key {
        Some(_) => options.session_token.clone(),
        None => either(&options.session_token, "AWS_SESSION_TOKEN")?,
    };
    match (
        either(&options.access_key, "AWS_ACCESS_KEY_ID")?,
        either(&options.secret_key, "AWS_SECRET_ACCESS_KEY")?,
    ) {
        (Some(key), Some(secret)) => Ok(Some(credential(key, secret, token))),
        (Some(_), None) => Err("the access key has no secret key: set AWS_SECRET_ACCESS_KEY".to_owned()),
        (None, Some(_)) => Err("the secret key has no access key: set AWS_ACCESS_KEY_ID".to_owned()),
        (None, None) => Ok(None),
    }
}

/// Takes [`Secret`]s because `object_store` panics on a text that is invalid in a header.
fn credential(key: Secret, secret: Secret, token: Option<Secret>) -> Arc<AwsCredential> {
    Arc::new(AwsCredential { key_id: key.0, secret_key: secret.0, token: token.map(|token| token.0) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_comes_before_expiry() {
        let renewals = [3600, 60, 0].map(|secs| time_to_renewal(Duration::from_secs(secs)).as_secs());
        assert_eq!(renewals, [3360, 30, 0]);
    }
}
