//! `snapshot save` without a file name: checks the snapshot, and stores it as a member stores a scheduled one.

use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, IsTerminal};
use std::ops::ControlFlow;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use archive::options::{self, Values};
use archive::snapshots::{self, Listing, Position, Series, SnapshotName, WORK_PREFIX};
use archive::{Encoding, Error, Keys};
use blobs::Blobs;
use cobra::{Exit, Invocation, Outcome, exit, print, print_diagnostic};
use disk::{Disk, RealDisk};
use golang::number::human_bytes;
use jiff::Timestamp;

use super::places::{self, Places, Source};
use super::{connect, create, fetch, info, with_timeout};
use crate::connection::Session;
use crate::interrupt::Interrupt;
use crate::wait;

/// Each attempt resumes the one before.
const UPLOAD_ATTEMPTS: u32 = 3;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub fn run(mut invocation: Invocation, places: &Places) -> Outcome {
    let series = places::series(&invocation.flags)?;
    let values = Values::of_tool(&invocation.flags);
    let keys = values.keys().map_err(Exit::bad_args)?;
    let is_compressed = values.switch(&options::SNAPSHOT_COMPRESS).map_err(Exit::bad_args)?;
    let scratch = Scratch::create(places.dir.as_deref())?;
    // Listed first, so that the new snapshot is not behind any in the listing unless the cluster is a new one.
    let local = places.local().map(|dir| Listing::read(&*dir)).transpose().map_err(Exit::error)?;
    let remote = match places.remote.as_ref().map(|blobs| (blobs, Listing::read(&**blobs))) {
        Some((blobs, Err(error))) if local.is_none() => return Err(not_stored(&**blobs, error)),
        remote => remote,
    };

    if let Some((blobs, Ok(listing))) = &remote
        && !keys.encrypts()
        && !invocation.flags.changed(options::ARCHIVE_RECIPIENT.name)
        && listing
            .snapshots
            .iter()
            .max_by_key(|it| it.name.time)
            .is_some_and(|it| it.name.encoding.is_encrypted)
    {
        let hint = "pass the members' --archive-recipient, or --archive-recipient= to upload in the clear";
        return Err(
            Exit::error(format!("the snapshots in {blobs} are encrypted")).with_hint(Some(hint.to_owned()))
        );
    }

    let file = scratch.0.join("snapshot.db");
    let source = download(&mut invocation, &file)?;
    let time = unused_time(&series, local.iter().chain(remote.iter().flat_map(|(_, listing)| listing)));
    let position = snapshots::check(&file).map_err(|reason| {
        let hint = "the member's data may be damaged: save a snapshot of another member".to_owned();
        Exit::error(format!("the snapshot was not stored: {reason}")).with_hint(Some(hint))
    })?;
    let mut saved = Saved { file, encoding: Encoding::PLAIN, series, source, time, position };
    if is_compressed {
        saved
            .encode(&keys, Encoding { is_compressed, is_encrypted: false }, &scratch)
            .map_err(Exit::error)?;
    }
    if let Some((dir, listing)) = places.dir.as_ref().zip(local) {
        saved.move_into(dir, &listing).map_err(Exit::error)?;
        print(format!("Snapshot saved at {}\n", saved.file.display()).as_bytes());
    }
    if let Some((blobs, listing)) = remote {
        let name = listing.and_then(|listing| {
            if keys.encrypts() {
                saved.encode(&keys, Encoding { is_compressed: false, is_encrypted: true }, &scratch)?;
            }
            saved.upload(&**blobs, &listing)
        });
        let name = name.map_err(|error| not_stored(&**blobs, error))?;
        print(format!("Snapshot saved at {blobs}/{name}\n").as_bytes());
    }
    Ok(())
}

/// Returns the present second, or the next one that no snapshot of the series has. Retention counts a time once.
fn unused_time<'a>(series: &Series, listings: impl Iterator<Item = &'a Listing>) -> Timestamp {
    let names = listings.flat_map(|listing| &listing.snapshots).map(|snapshot| &snapshot.name);
    let used: Vec<i64> = names.filter(|it| it.series == *series).map(|it| it.time.as_second()).collect();
    let now = Timestamp::now();
    let second = (now.as_second()..).find(|second| !used.contains(second));
    second.and_then(|second| Timestamp::from_second(second).ok()).unwrap_or(now)
}

fn not_stored(blobs: &dyn Blobs, error: Error) -> Exit {
    Exit::error(format!("the snapshot was not stored in {blobs}: {error}"))
}

fn download(invocation: &mut Invocation, file: &Path) -> Result<Source, Exit> {
    wait(async {
        let session = Session::new(invocation, &[]).await?;
        with_timeout(&session, async {
            let client = connect(&session).await?;
            let source = Source::ask(&session, &client).await?;
            if !source.is_current {
                print_diagnostic(
                    "Warning: the member reaches no quorum, so its snapshot may lack recent writes.",
                );
            }
            fetch(&client, create(file)?).await?;
            Ok(source)
        })
        .await
    })
}

/// A snapshot that has passed its check.
struct Saved {
    file: PathBuf,
    encoding: Encoding,
    series: Series,
    source: Source,
    time: Timestamp,
    position: Position,
}

impl Saved {
    /// Adds one layer of encoding, in a new file.
    fn encode(&mut self, keys: &Keys, layer: Encoding, scratch: &Scratch) -> Result<(), Error> {
        let encoded = scratch.0.join(format!("snapshot.db{}", layer.suffix()));
        let write = || {
            let mut input = File::open(&self.file)?;
            let mut output = File::options().write(true).create_new(true).mode(0o600).open(&encoded)?;
            keys.encode(layer, &mut output, |output| io::copy(&mut input, output).map(drop))?;
            output.sync_data()
        };
        write().map_err(Error::io("write", &encoded))?;
        self.encoding.is_compressed |= layer.is_compressed;
        self.encoding.is_encrypted |= layer.is_encrypted;
        self.file = encoded;
        Ok(())
    }

    fn name_in(&self, listing: &Listing) -> Result<SnapshotName, Error> {
        Ok(SnapshotName {
            series: self.series.clone(),
            member: self.source.name.clone(),
            time: self.time,
            timeline: listing.timeline_for(self.source.cluster_id, self.position, self.time),
            position: self.position,
            size_bytes: self.file.metadata().map_err(Error::io("stat", &self.file))?.len(),
            encoding: self.encoding,
        })
    }

    fn move_into(&mut self, dir: &Path, listing: &Listing) -> Result<(), Error> {
        let path = dir.join(self.name_in(listing)?.to_string());
        let moved = fs::rename(&self.file, &path).and_then(|()| RealDisk.sync_dir(dir));
        moved.map_err(Error::io("create", &path))?;
        self.file = path;
        Ok(())
    }

    fn upload(&self, blobs: &dyn Blobs, listing: &Listing) -> Result<SnapshotName, Error> {
        let name = self.name_in(listing)?;
        let mut reported = Instant::now();
        let mut progress = |done_bytes| {
            if reported.elapsed() >= PROGRESS_INTERVAL && io::stderr().is_terminal() {
                let (done, total) = (human_bytes(done_bytes), human_bytes(name.size_bytes));
                info("uploading snapshot", &[("done", done), ("total", total)]);
                reported = Instant::now();
            }
            ControlFlow::Continue(())
        };
        let mut attempts = 1;
        while let Err(error) = blobs.upload(&name.to_string(), &self.file, &mut progress) {
            if attempts == UPLOAD_ATTEMPTS {
                // The upload's error is the one to report. Parts that stay behind only take room.
                blobs.abandon(&name.to_string(), &self.file).ok();
                return Err(error.into());
            }
            info("resuming the upload", &[("error", error.to_string())]);
            attempts += 1;
        }
        Ok(name)
    }
}

/// A private directory, which is removed when the command ends or is interrupted. Its files hold all secrets of the
/// cluster.
struct Scratch(PathBuf);

impl Scratch {
    fn create(snapshot_dir: Option<&Path>) -> Result<Scratch, Exit> {
        let parent = snapshot_dir.map_or_else(std::env::temp_dir, Path::to_path_buf);
        let dir = parent.join(format!("{WORK_PREFIX}{:x}", RandomState::new().hash_one(0)));
        DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(|error| {
            let hint = "the snapshot is checked in a local file first: name a writable directory with \
                        --snapshot-dir or TMPDIR";
            Exit::error(Error::io("create", &dir)(error)).with_hint(Some(hint.to_owned()))
        })?;
        let watched = dir.clone();
        std::thread::spawn(move || wait(remove_when_interrupted(watched)));
        Ok(Scratch(dir))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

async fn remove_when_interrupted(dir: PathBuf) -> Outcome {
    Interrupt::new()?.received().await;
    drop(Scratch(dir));
    std::process::exit(exit::INTERRUPTED.into())
}
