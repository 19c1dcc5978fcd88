//! What the commands on stored snapshots share: the places that hold them, and the cluster that they belong to.

use std::path::PathBuf;
use std::sync::Arc;

use archive::options::Values;
use archive::snapshots::{Listing, Series};
use blobs::{Blobs, Directory};
use client::Client;
use cobra::{Exit, Flag, Flags, Outcome};
use membership::ClusterId;
use proto::etcdserverpb::{MemberListRequest, MemberListResponse};

use crate::connection::Session;

/// Unlike the other options, it has no variable: `kubectl exec` inherits the member's `ETCD_SNAPSHOT_NAME`, and the
/// member's retention would then delete a snapshot that was saved by hand.
pub const NAME: Flag =
    Flag::text("snapshot-name", "on-demand", "Name of the series, with which the files' names begin");

pub type Listed = (Arc<dyn Blobs>, Listing);

pub struct Places {
    /// `--snapshot-dir`
    pub dir: Option<PathBuf>,
    /// The bucket, or `--archive-dir`.
    pub remote: Option<Arc<dyn Blobs>>,
}

impl Places {
    /// Reads the flags and variables. Returns `None` if they name no place.
    pub fn named(flags: &Flags) -> Result<Option<Places>, Exit> {
        let values = Values::of_tool(flags);
        let dir = values.snapshot_dir().map_err(Exit::bad_args)?;
        let remote = values.place().map_err(Exit::bad_args)?;
        let remote = remote.map(|place| place.open()).transpose().map_err(Exit::error)?;
        Ok((dir.is_some() || remote.is_some()).then_some(Places { dir, remote }))
    }

    pub fn required(flags: &Flags) -> Result<Places, Exit> {
        let text = "name the place of the snapshots with --s3-bucket, --archive-dir or --snapshot-dir";
        Places::named(flags)?.ok_or_else(|| Exit::bad_args(text))
    }

    pub fn local(&self) -> Option<Arc<dyn Blobs>> {
        Some(Arc::new(Directory::new(self.dir.as_ref()?)))
    }

    /// Lists each place. One that fails does not keep the command from working on the other.
    pub fn list(&self) -> (Vec<Listed>, Outcome) {
        let (mut listed, mut outcome) = (Vec::new(), Ok(()));
        for blobs in self.local().into_iter().chain(self.remote.clone()) {
            match Listing::read(&*blobs) {
                Ok(listing) => listed.push((blobs, listing)),
                Err(error) => outcome = Err(Exit::error(format!("cannot list {blobs}: {error}"))),
            }
        }
        (listed, outcome)
    }
}

pub fn series(flags: &Flags) -> Result<Series, Exit> {
    let series = flags.text(NAME.name).parse();
    series.map_err(|reason| Exit::bad_args(format!("invalid --{}: {reason}", NAME.name)))
}

/// The member that the command is connected to.
pub struct Source {
    pub cluster_id: ClusterId,
    pub name: String,
    /// Whether the member has applied all that was committed before the question.
    pub is_current: bool,
}

impl Source {
    pub async fn ask(session: &Session, client: &Client) -> Result<Source, String> {
        let ask = async |linearizable| {
            let answer = client.member_list(MemberListRequest { linearizable });
            match tokio::time::timeout(session.command_timeout(), answer).await {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err("context deadline exceeded".to_owned()),
            }
        };
        // A cluster without a quorum needs a snapshot most.
        let (MemberListResponse { header, members }, is_current) = match ask(true).await {
            Ok(list) => (list, true),
            Err(_) => (ask(false).await?, false),
        };
        let header = header.unwrap_or_default();
        let name = members.into_iter().find(|member| member.id == header.member_id).map(|member| member.name);
        Ok(Source { cluster_id: ClusterId(header.cluster_id), name: name.unwrap_or_default(), is_current })
    }
}
