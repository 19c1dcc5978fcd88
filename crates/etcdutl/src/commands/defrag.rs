//! `defrag`: rewrites a stopped member's database file without its free pages.

use cobra::{Command, Exit, Flag, Invocation, Outcome};

use super::{db_path, lock_wait, must_exist, path};
use crate::defrag::{self, DefragError};
use crate::hints;
use crate::open::OpenError;

pub static DEFRAG: Command = Command {
    name: "defrag",
    usage: "defrag",
    short: "Defragments the storage of the etcd",
    flags: &[
        Flag::text("data-dir", "", "Required. Defragments a data directory not in use by etcd.").required()
    ],
    run: Some(run),
    ..Command::EMPTY
};

fn run(invocation: Invocation) -> Outcome {
    let flags = &invocation.flags;
    let data_dir = path(flags.bytes("data-dir"));
    let file = db_path(&data_dir);
    let failed = |reason: String| {
        Exit::error(format!("Failed to defragment etcd data[{}] ({reason})", data_dir.display()))
    };
    must_exist(&file).map_err(failed)?;
    defrag::defragment(&file, lock_wait(flags)).map_err(|error| {
        failed(error.to_string()).with_hint(match &error {
            DefragError::Database(error) | DefragError::Open(OpenError::Database { error, .. }) => {
                hints::for_damaged_member(&file, error)
            }
            _ => None,
        })
    })
}
