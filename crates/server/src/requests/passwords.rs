//! Hashes and checks passwords on separate threads. Each bcrypt call takes tens of milliseconds of CPU.

use auth::password::{self, Cost};
use bytes::Bytes;

use crate::background::low_priority;
use crate::error::Error;
use crate::state::passwords::{Passwords, random};

impl Passwords {
    /// Hashes a password with a new salt. Returns `None` if the password is too long.
    pub async fn hash(&self, password: String, cost: Cost) -> Result<Option<String>, Error> {
        let salt = random();
        self.work(move || password::hash(&password, cost, salt)).await
    }

    /// Returns whether `password` matches `hash`, the stored hash of `user`.
    pub async fn matches(&self, user: &str, password: &str, hash: Bytes) -> Result<bool, Error> {
        let digest = self.digest(password, &hash);
        if self.accepted.lock().get(user) == Some(&digest) {
            return Ok(true);
        }
        let given = password.to_owned();
        let is_right = self.work(move || password::matches(&given, &hash)).await?;
        if is_right {
            self.accepted.lock().insert(user.to_owned(), digest);
        }
        Ok(is_right)
    }

    async fn work<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let _place = self.waiting.try_acquire().map_err(|_| Error::TooManyRequests)?;
        let processor = self.working.clone().acquire_owned().await.map_err(|_| Error::Stopped)?;
        let work = move || {
            // The hashing thread holds the permit, because the thread keeps running if the caller is cancelled.
            let _processor = processor;
            work()
        };
        if self.prompt.try_acquire() {
            low_priority::run_at_normal_priority("password", work).await
        } else {
            low_priority::run("password", work).await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_password_is_remembered_for_its_hash_only() {
        let passwords = Passwords::new();
        let cost = Cost::new(Cost::MIN).unwrap();
        let first = Bytes::from(passwords.hash("right".to_owned(), cost).await.unwrap().unwrap());
        for _ in 0..2 {
            assert_eq!(passwords.matches("ann", "right", first.clone()).await, Ok(true));
            assert_eq!(passwords.matches("ann", "wrong", first.clone()).await, Ok(false));
        }
        let changed = Bytes::from(passwords.hash("new".to_owned(), cost).await.unwrap().unwrap());
        assert_eq!(passwords.matches("ann", "right", changed.clone()).await, Ok(false));
        assert_eq!(passwords.matches("ann", "new", changed).await, Ok(true));
    }
}
