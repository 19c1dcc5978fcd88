//! A member's backups: scheduled snapshots, the continuous archive, and its nightly proof.
//!
//! They run on threads of their own, and no request ever waits for one of them:
//!
//! | thread | does | waits for the bucket |
//! |---|---|---|
//! | `schedule::taker` | takes scheduled snapshots, and prunes the local ones | never |
//! | `schedule::uploader` | uploads one unless another member has, and prunes those in the bucket | yes |
//! | `archiver::monitor` | gives entries a time, bounds the kept log, reports the lag | never |
//! | `archiver::log` | finds this cluster's timeline; writes its pieces, or stands by | yes |
//! | `archiver::upkeep` | on the member that writes: bases, marks, the proof, retention | yes |

mod archiver;
mod copy;
mod member;
mod metrics;
mod own_disk;
mod room;
mod schedule;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use archive::Keys;
use archive::options::{ArchiveOptions, SnapshotOptions};
use blobs::Blobs;
use server::Server;
use tokio::runtime::Handle;

use crate::archiver::Archiver;
use crate::member::Member;
use crate::schedule::Timelines;

/// How long a stopping member waits for its last piece.
const LAST_PIECE_WAIT: Duration = Duration::from_secs(2);

pub struct Config {
    /// The bucket or `--archive-dir`.
    pub place: Option<Arc<dyn Blobs>>,
    /// The path of the place, if that is a directory.
    pub place_dir: Option<PathBuf>,
    /// The memory that the process may use, or 0 if that is unknown.
    pub memory_limit_bytes: u64,
    pub keys: Keys,
    pub snapshots: Option<SnapshotOptions>,
    /// Needs a `place`, and [`server::Config::archives_log`].
    pub archive: Option<ArchiveOptions>,
}

pub struct Backups {
    member: Arc<Member>,
    archiver: Option<Archiver>,
}

impl Backups {
    /// Logs where the data will go, and starts the threads that `config` needs. They work once the member has a leader.
    pub fn start(server: Server, config: Config, runtime: Handle) -> io::Result<Backups> {
        let place = match (config.place, config.place_dir) {
            (Some(place), Some(dir)) => Some(own_disk::guard(&server, place, dir)),
            (place, _) => place,
        };
        let member = Arc::new(Member::new(server, config.keys, config.memory_limit_bytes, runtime));
        let archive = place.clone().zip(config.archive);
        let archiver =
            archive.map(|(place, options)| Archiver::start(&member, place, options)).transpose()?;
        if let Some(options) = config.snapshots {
            let timelines = if archiver.is_some() { Timelines::Archive } else { Timelines::Listing };
            schedule::start(&member, options, place, timelines)?;
        }
        Ok(Backups { member, archiver })
    }

    /// Archives the last entries, if that is quick. Call this once the member has stopped. A thread that waits for the
    /// bucket is left behind, to end with the process.
    pub fn stop(self) {
        self.member.stop();
        if let Some(archiver) = self.archiver {
            archiver.wait_for_last_piece(LAST_PIECE_WAIT);
        }
    }
}
