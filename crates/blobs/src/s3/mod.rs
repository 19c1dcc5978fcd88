//! Blobs in an S3 bucket.
//!
//! `object_store` builds and signs the requests, and [`http`] sends them. No thread or task works in the
//! background: hashing and TLS run on the calling thread, at its priority.

mod address;
mod connection;
mod credentials;
mod failure;
mod http;
mod list;
mod options;
#[cfg(test)]
mod tests;
mod upload;
mod variables;

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path as Key;
use object_store::{ObjectStoreExt, RetryConfig};
use tokio::runtime::{self, Runtime};

use crate::{Blob, Blobs, Children, Error, ErrorKind, Progress};
use address::Address;
use connection::{Route, Trust};
use credentials::Credentials;
use failure::Failure;
use http::{Http, Limits};
use variables::Variables;

pub use options::{Bucket, BucketLookup, Endpoint, Folder, Proxy, Region, S3Options, Secret};

/// Blobs are deleted one by one, because Google Cloud Storage has no bulk delete.
const CONCURRENT_DELETES: usize = 16;

pub struct S3 {
    options: S3Options,
    address: Address,
    http: Http,
    credentials: Arc<Credentials>,
    store: AmazonS3,
    part_min_bytes: u64,
    /// Has no threads: concurrent callers take turns at waiting for its sockets. `None` only during `drop`.
    runtime: Option<Runtime>,
}

impl S3 {
    /// Combines `options` with the process's `AWS_*` and proxy variables. Does not touch the network.
    pub fn open(options: &S3Options) -> Result<S3, Error> {
        S3::open_with(options, &Variables::of_process())
            .map_err(|why| Error { kind: ErrorKind::Failed, text: format!("{options}: {why}") })
    }

    fn open_with(options: &S3Options, variables: &Variables) -> Result<S3, String> {
        let address = Address::resolve(options, variables)?;
        let route =
            Route::new(&address.bucket_url, Trust::of(options, variables), &options.proxy, variables)?;
        let http = Http::new(route, Limits::of_timeout(options.timeout));
        let credentials = Arc::new(Credentials::new(options, &address, &http, variables)?);
        // Not `from_env`: without keys, `object_store` would ask the metadata service even if that is disabled.
        let store = AmazonS3Builder::new()
            .with_credentials(credentials.clone())
            .with_http_connector(http.clone())
            .with_bucket_name(&options.bucket.0)
            .with_region(&address.region)
            // This style takes the endpoint as the bucket's URL, whatever its form.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(address.bucket_url.as_str().trim_end_matches('/'))
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .build()
            .map_err(|error| error.to_string())?;
        let runtime = runtime::Builder::new_current_thread().enable_all().thread_name("s3-lookup").build();
        let runtime = Some(runtime.map_err(|error| format!("create a runtime: {error}"))?);
        let (options, part_min_bytes) = (options.clone(), upload::PART_MIN_BYTES);
        Ok(S3 { options, address, http, credentials, store, part_min_bytes, runtime })
    }

    fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.as_ref().expect("only `drop` takes the runtime").block_on(future)
    }

    /// Returns `name` with the configured folder before it.
    fn full_name(&self, name: &str) -> String {
        crate::join(&self.options.folder.0, name)
    }

    fn key(&self, name: &str) -> Result<Key, Failure> {
        Key::parse(self.full_name(name)).map_err(|_| Failure::Other("invalid name".to_owned()))
    }

    fn error(&self, action: &str, name: &str, failure: &Failure) -> Error {
        if failure.may_be_due_to_credentials() {
            self.credentials.renew_at_next_use();
        }
        let kind =
            if action == "GET" && failure.is_not_found() { ErrorKind::NotFound } else { ErrorKind::Failed };
        let reason = failure.describe(Some(&self.address.region), &self.credentials.secrets());
        Error { kind, text: format!("{action} {self}/{}: {reason}", name.escape_debug()) }
    }

    async fn put_object(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        self.store.put(&self.key(name)?, bytes.into()).await?;
        Ok(())
    }

    async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, Failure> {
        let bytes = self.store.get_range(&self.key(name)?, range.clone()).await?;
        if bytes.len() as u64 != range.end - range.start {
            return Err(Failure::Other(format!("the file ends before byte {}", range.end)));
        }
        Ok(bytes)
    }

    async fn delete_object(&self, name: &str) -> Result<(), Error> {
        let deleted = async { Ok::<_, Failure>(self.store.delete(&self.key(name)?).await?) };
        match deleted.await {
            Err(failure) if !failure.is_not_found() => Err(self.error("DELETE", name, &failure)),
            _ => Ok(()),
        }
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // A plain drop would wait for a name lookup that hangs, and would panic within another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl fmt::Display for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.options.fmt(f)
    }
}

impl Blobs for S3 {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.block_on(self.put_object(name, bytes)).map_err(|failure| self.error("PUT", name, &failure))
    }

    fn upload(&self, name: &str, file: &Path, progress: &mut Progress<'_>) -> Result<(), Error> {
        upload::run(self, name, file, progress)
    }

    fn abandon(&self, name: &str, file: &Path) -> Result<(), Error> {
        upload::abandon(self, file).map_err(|failure| self.error("DELETE", name, &failure))
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        self.block_on(self.read_range(name, range)).map_err(|failure| self.error("GET", name, &failure))
    }

    fn list(&self, folder: &str, after: Option<&str>) -> Result<Vec<Blob>, Error> {
        let listed = self.block_on(list::run(self, folder, list::Depth::Any { after }));
        listed.map(|found| found.blobs).map_err(|failure| self.error("LIST", folder, &failure))
    }

    fn children(&self, folder: &str) -> Result<Children, Error> {
        self.block_on(list::run(self, folder, list::Depth::One))
            .map_err(|failure| self.error("LIST", folder, &failure))
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        let deletes = stream::iter(names).map(|name| self.delete_object(name));
        self.block_on(deletes.buffer_unordered(CONCURRENT_DELETES).try_collect())
    }
}
