//! Uploads a file in parts of equal size, which Cloudflare R2 requires, and resumes after a failure.
//!
//! A *journal* beside the file, `.<name>.upload`, records the upload's id and its finished parts.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use object_store::multipart::{MultipartStore, PartId};
use serde::{Deserialize, Serialize};

use super::failure::Failure;
use super::{S3, list};
use crate::{Error, Progress};

pub const PART_MIN_BYTES: u64 = 8 << 20;
/// Source: the limits of Amazon S3.
const PARTS_MAX: u64 = 10_000;
/// How often a waiting upload reports its progress, so that the caller can stop it.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// What an upload must have in common with an earlier one to resume it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Plan {
    folder_url: String,
    name: String,
    size_bytes: u64,
    modified: (i64, i64),
    part_bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct Journal {
    plan: Plan,
    id: String,
    /// The ETag of each finished part.
    parts: Vec<String>,
}

enum Stop {
    Caller,
    File(io::Error),
    Server(Failure),
}

impl<T: Into<Failure>> From<T> for Stop {
    fn from(failure: T) -> Stop {
        Stop::Server(failure.into())
    }
}

struct Upload<'a, 'p> {
    s3: &'a S3,
    path: &'a Path,
    file: File,
    plan: Plan,
    progress: &'a mut Progress<'p>,
    done_bytes: u64,
}

pub fn run(s3: &S3, name: &str, path: &Path, progress: &mut Progress<'_>) -> Result<(), Error> {
    let result = File::open(path).map_err(Stop::File).and_then(|file| {
        let plan = Plan::new(s3, name, &file)?;
        Upload { s3, path, file, plan, progress, done_bytes: 0 }.run()
    });
    result.map_err(|stop| match stop {
        Stop::Caller => Error::stopped(),
        Stop::File(error) => Error::of_file("read", path, &error),
        Stop::Server(failure) => s3.error("PUT", name, &failure),
    })
}

/// Discards the upload that the journal of `path` records. The journal is removed even if that fails.
pub fn abandon(s3: &S3, path: &Path) -> Result<(), Failure> {
    let journal = Journal::load(path).filter(|journal| journal.plan.folder_url == folder_url(s3));
    Journal::remove(path);
    let Some(Journal { plan, id, .. }) = journal else { return Ok(()) };
    match s3.block_on(s3.store.abort_multipart(&s3.key(&plan.name)?, &id)).map_err(Failure::from) {
        Err(failure) if !failure.is_lost_upload() => Err(failure),
        _ => Ok(()),
    }
}

fn folder_url(s3: &S3) -> String {
    format!("{} {}", s3.address.bucket_url, s3.options.folder.0)
}

impl Plan {
    fn new(s3: &S3, name: &str, file: &File) -> Result<Plan, Stop> {
        let metadata = file.metadata().map_err(Stop::File)?;
        Ok(Plan {
            folder_url: folder_url(s3),
            name: name.to_owned(),
            size_bytes: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            part_bytes: s3.part_min_bytes.max(metadata.len().div_ceil(PARTS_MAX)),
        })
    }

    fn part(&self, index: usize) -> Range<u64> {
        let start = |index: usize| self.size_bytes.min(index as u64 * self.part_bytes);
        start(index)..start(index + 1)
    }
}

impl Upload<'_, '_> {
    fn run(&mut self) -> Result<(), Stop> {
        let (s3, name) = (self.s3, self.plan.name.clone());
        if self.plan.size_bytes <= self.plan.part_bytes {
            let bytes = self.read(self.plan.part(0))?;
            self.wait(s3.put_object(&name, bytes))??;
        } else {
            let resumed = self.resumable()?;
            match self.send_parts(resumed) {
                Err(Stop::Server(failure)) if failure.is_lost_upload() => self.send_parts(None),
                result => result,
            }?;
        }
        // The blob is stored, so a stop comes too late.
        let _ = (self.progress)(self.plan.size_bytes);
        Ok(())
    }

    /// Returns the journal of an earlier attempt, unless the file has changed or the server has lost the upload.
    fn resumable(&mut self) -> Result<Option<Journal>, Stop> {
        let Some(journal) = Journal::load(self.path).filter(|it| it.plan == self.plan) else {
            return Ok(None);
        };
        // Ask with a small request: a server that refuses a large one may break the connection before we read why.
        let (key, query) =
            (self.s3.full_name(&self.plan.name), [("max-parts", "1"), ("uploadId", &journal.id)]);
        self.done_bytes = self.plan.part(journal.parts.len()).start;
        match self.wait(list::get(self.s3, &key, &query))? {
            Err(failure) if failure.is_lost_upload() => Ok(None),
            Err(failure) if failure.is_transient() => Err(failure.into()),
            // The policy need not allow this request.
            _ => Ok(Some(journal)),
        }
    }

    fn send_parts(&mut self, resumed: Option<Journal>) -> Result<(), Stop> {
        let (store, key) = (&self.s3.store, self.s3.key(&self.plan.name)?);
        let mut journal = match resumed {
            Some(journal) => journal,
            None => {
                // Parts of an older upload only cost storage, so they do not hold up this one.
                abandon(self.s3, self.path).ok();
                self.done_bytes = 0;
                Journal {
                    plan: self.plan.clone(),
                    id: self.wait(store.create_multipart(&key))??,
                    parts: Vec::new(),
                }
            }
        };
        loop {
            journal.save(self.path);
            let (index, range) = (journal.parts.len(), self.plan.part(journal.parts.len()));
            self.done_bytes = range.start;
            if range.is_empty() {
                break;
            }
            self.report()?;
            let bytes = self.read(range)?;
            let part = self.wait(store.put_part(&key, &journal.id, index, bytes.into()))??;
            journal.parts.push(part.content_id);
        }
        if Plan::new(self.s3, &self.plan.name, &self.file)? != self.plan {
            return Err(Stop::File(io::Error::other("the file changed during its upload")));
        }
        let parts = journal.parts.into_iter().map(|content_id| PartId { content_id }).collect();
        self.wait(store.complete_multipart(&key, &journal.id, parts))??;
        Journal::remove(self.path);
        Ok(())
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes, Stop> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.file.read_exact_at(&mut bytes, range.start).map_err(Stop::File)?;
        Ok(bytes.into())
    }

    /// Runs a request. Reports progress outside the runtime, because the caller may pause there.
    fn wait<T>(&mut self, request: impl Future<Output = T>) -> Result<T, Stop> {
        let mut request = pin!(request);
        loop {
            match self.s3.block_on(async { tokio::time::timeout(PROGRESS_INTERVAL, &mut request).await }) {
                Ok(result) => return Ok(result),
                Err(_) => self.report()?,
            }
        }
    }

    fn report(&mut self) -> Result<(), Stop> {
        if (self.progress)(self.done_bytes).is_break() { Err(Stop::Caller) } else { Ok(()) }
    }
}

impl Journal {
    fn path(source: &Path, suffix: &str) -> PathBuf {
        source.with_file_name(format!(".{}.{suffix}", source.file_name().unwrap_or_default().display()))
    }

    fn load(source: &Path) -> Option<Journal> {
        serde_json::from_slice(&fs::read(Journal::path(source, "upload")).ok()?).ok()
    }

    /// Ignores errors and does not sync: without its journal an upload only cannot be resumed.
    fn save(&self, source: &Path) {
        let (new, text) =
            (Journal::path(source, "upload.new"), serde_json::to_vec(self).expect("it has no maps"));
        if fs::write(&new, text).and_then(|()| fs::rename(&new, Journal::path(source, "upload"))).is_err() {
            fs::remove_file(new).ok();
        }
    }

    fn remove(source: &Path) {
        fs::remove_file(Journal::path(source, "upload")).ok();
    }
}
