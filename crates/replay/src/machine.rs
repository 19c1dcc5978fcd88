//! The replicated state outside a member, and the effect of each kind of entry on it.

use std::sync::Arc;
use std::time::Duration;

use apply::{CommandError, Effects, Fatal, Request, State};
use lease::{CheckpointPolicy, Lessor};
use membership::{MemberChange, MemberId};
use mvcc::{Answer, CompactionPlan, CompactionsOnFile, RecordSource, Store, Workers};
use raft::{ConfChangeType, ConfChangeV2, Entry, EntryKind};

use crate::error::Error;
use crate::tables::{self, Tables};

pub struct Machine {
    pub state: State,
    pub lessor: Lessor,
}

impl Machine {
    /// Builds the state, with the key index on `workers`. Also returns a compaction that was left unfinished.
    pub fn restore(
        tables: &dyn Tables,
        leases: Vec<lease::Record>,
        source: Arc<dyn RecordSource>,
        compactions: CompactionsOnFile,
        workers: &Workers<'_>,
    ) -> Result<(Machine, Option<CompactionPlan>), Error> {
        // The timing only sets the shortest TTL, for which the defaults are assumed.
        let config = lease::Config::for_election(10, Duration::from_millis(100), CheckpointPolicy::Off);
        let mut lessor = Lessor::restore(config, leases);
        let mut attach = |key: &[u8], id| _ = lessor.attach(id, key);
        let mvcc::Restored { store, resumed } = Store::restore_on(source, compactions, &mut attach, workers)?;
        let state =
            State::new(store, tables::alarms(tables)?, tables::cluster(tables)?, tables::auth(tables)?);
        Ok((Machine { state, lessor }, resumed))
    }

    /// Applies one committed entry, with the same code as a member.
    pub fn apply(&mut self, entry: &Entry) -> Result<Effects, Error> {
        let unappliable = |reason: String| Error::Entry { index: entry.index, reason };
        if entry.kind != EntryKind::Normal {
            self.change_members(entry).map_err(unappliable)?;
        } else if !entry.data.is_empty() {
            match Request::decode(entry.data.clone()) {
                Ok(Request { caller, command, .. }) => {
                    match self.state.apply(&mut self.lessor, &caller, command, Answer::Unwanted) {
                        // A rejected request was rejected by the members, too.
                        Ok(_) => {}
                        Err(Fatal::File(error)) => return Err(error.into()),
                        Err(error) => return Err(unappliable(error.to_string())),
                    }
                }
                // The keys of the v2 API are no part of the database file.
                Err(CommandError::V2 { .. }) => {}
                Err(error) => return Err(unappliable(error.to_string())),
            }
        }
        Ok(self.state.take_effects())
    }

    /// Applies a configuration change to the list of members. Fails if the entry is malformed.
    fn change_members(&mut self, entry: &Entry) -> Result<(), String> {
        let change = ConfChangeV2::from_entry(entry).map_err(|error| error.to_string())?;
        let Some(change) = change else { return Ok(()) };
        let [single] = change.changes[..] else { return Ok(()) };
        let change = match single.change {
            ConfChangeType::AddNode => MemberChange::from_add_context(&change.context, false),
            ConfChangeType::AddLearnerNode => MemberChange::from_add_context(&change.context, true),
            ConfChangeType::UpdateNode => MemberChange::from_update_context(&change.context),
            ConfChangeType::RemoveNode => Ok(MemberChange::Remove(MemberId(single.node_id))),
        };
        let change = change.map_err(|error| error.to_string())?;
        // The members' `--max-learners` is not known.
        if self.state.cluster.validate(&change, usize::MAX).is_ok() {
            let writes = self.state.cluster.apply(change);
            self.state.record_membership(writes);
        }
        Ok(())
    }
}
