//! A simulated file system that loses power at a chosen call and then discards unsynced changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::{Errno, Result};
use support::random::Rng;

use crate::content::File;

pub type Inode = u64;
pub const ROOT: Inode = 1;

/// When a change to a directory entry becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    /// When its directory is synced. POSIX guarantees no more.
    Synced,
    /// At any sync, together with all earlier changes, as in ext4's single journal.
    Journaled,
    /// Immediately, while data still needs a sync, as in LazyFS.
    AtOnce,
}

#[derive(Clone, Copy, Debug)]
pub struct Behaviour {
    pub names: Names,
    /// How many of 1000 writes trigger the write-back of a page.
    pub write_back: u64,
    /// How many of 1000 file syncs are ignored. No member can survive this; it proves that the test detects
    /// loss.
    pub lies: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Create,
    Write,
    SetLen,
    Sync,
    SyncDir,
    Rename,
    Remove,
}

/// Cuts the power at the `nth` call of this kind on a file with `name` in its name.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub when: When,
    pub call: Call,
    pub name: &'static str,
    pub nth: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    Before,
    After,
    /// During a write: only the given eighth (0 to 7) is persisted, rounded to whole sectors.
    During(u64),
}

/// A power supply shared by several disks.
#[derive(Clone, Default)]
pub struct Power(Arc<AtomicBool>);

impl Power {
    pub fn is_off(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    pub fn cut(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub fn restore(&self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

/// How much unsynced data a power cut destroys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    All,
    Some,
}

#[derive(Clone)]
struct Node {
    /// The node's latest name, which a [`Moment`] is matched against.
    name: String,
    opens: u32,
    kind: Kind,
}

#[derive(Clone)]
pub enum Kind {
    File(File),
    Dir { live: Entries, durable: Entries },
}

impl Kind {
    pub fn empty_dir() -> Kind {
        Kind::Dir { live: Entries::new(), durable: Entries::new() }
    }
}

type Entries = BTreeMap<String, Inode>;

/// Directory entries that change atomically: two for a rename, otherwise one.
type Change = Vec<(Inode, String, Option<Inode>)>;

/// The file system. A clone is a snapshot of its content.
#[derive(Clone)]
pub struct Disk {
    behaviour: Behaviour,
    power: Power,
    rng: Rng,
    nodes: BTreeMap<Inode, Node>,
    next: Inode,
    /// Directory changes that are not durable yet, oldest first.
    journal: Vec<Change>,
    moment: Option<Moment>,
}

impl Disk {
    pub fn new(behaviour: Behaviour, power: Power, seed: u64) -> Disk {
        let root = Node { name: String::new(), opens: 0, kind: Kind::empty_dir() };
        let nodes = BTreeMap::from([(ROOT, root)]);
        let rng = Rng::new(seed);
        Disk { behaviour, power, rng, nodes, next: ROOT + 1, journal: Vec::new(), moment: None }
    }

    /// Schedules a power cut, replacing any earlier one.
    pub fn arm(&mut self, moment: Option<Moment>) {
        self.moment = moment;
    }

    fn node(&mut self, inode: Inode) -> Result<&mut Node> {
        self.nodes.get_mut(&inode).ok_or(Errno::STALE)
    }

    pub fn kind(&self, inode: Inode) -> Result<&Kind> {
        self.nodes.get(&inode).map(|node| &node.kind).ok_or(Errno::STALE)
    }

    pub fn entries(&self, dir: Inode) -> Result<&Entries> {
        match self.kind(dir)? {
            Kind::Dir { live, .. } => Ok(live),
            Kind::File(_) => Err(Errno::NOTDIR),
        }
    }

    pub fn find(&self, dir: Inode, name: &str) -> Result<Inode> {
        self.entries(dir)?.get(name).copied().ok_or(Errno::NOENT)
    }

    pub fn open(&mut self, inode: Inode) -> Result<()> {
        self.node(inode)?.opens += 1;
        Ok(())
    }

    pub fn close(&mut self, inode: Inode) -> Result<()> {
        self.node(inode)?.opens -= 1;
        Ok(())
    }

    pub fn create(&mut self, dir: Inode, name: &str, kind: Kind) -> Result<Inode> {
        if self.entries(dir)?.contains_key(name) {
            return Err(Errno::EXIST);
        }
        let now = self.begin(Call::Create, name)?;
        let inode = self.next;
        self.next += 1;
        self.nodes.insert(inode, Node { name: name.to_owned(), opens: 0, kind });
        self.change(vec![(dir, name.to_owned(), Some(inode))]);
        self.end(now);
        Ok(inode)
    }

    pub fn remove(&mut self, dir: Inode, name: &str) -> Result<()> {
        self.check_empty(self.find(dir, name)?)?;
        let now = self.begin(Call::Remove, name)?;
        self.change(vec![(dir, name.to_owned(), None)]);
        self.end(now);
        Ok(())
    }

    pub fn rename(&mut self, from: (Inode, &str), to: (Inode, &str)) -> Result<()> {
        let inode = self.find(from.0, from.1)?;
        if let Ok(replaced) = self.find(to.0, to.1) {
            self.check_empty(replaced)?;
        }
        let now = self.begin(Call::Rename, to.1)?;
        to.1.clone_into(&mut self.node(inode)?.name);
        self.change(vec![(from.0, from.1.to_owned(), None), (to.0, to.1.to_owned(), Some(inode))]);
        self.end(now);
        Ok(())
    }

    fn check_empty(&self, inode: Inode) -> Result<()> {
        match self.entries(inode) {
            Ok(entries) if !entries.is_empty() => Err(Errno::NOTEMPTY),
            _ => Ok(()),
        }
    }

    pub fn read(&self, inode: Inode, offset: u64, len: u64) -> Result<Vec<u8>> {
        match self.kind(inode)? {
            Kind::File(_) if self.power.is_off() => Err(Errno::IO),
            Kind::File(file) => Ok(file.live().read(offset, len)),
            Kind::Dir { .. } => Err(Errno::ISDIR),
        }
    }

    pub fn write(&mut self, inode: Inode, offset: u64, data: &[u8]) -> Result<()> {
        let now = self.begin_on(Call::Write, inode)?;
        let (file, rng, behaviour) = self.file(inode)?;
        file.write(offset, data);
        if rng.chance(behaviour.write_back) {
            file.write_back(rng);
        }
        if let Some(When::During(eighth)) = now {
            let edge = |eighth: u64| offset + data.len() as u64 * eighth / 8;
            file.tear(edge(eighth)..edge(eighth + 1));
        }
        self.end(now);
        Ok(())
    }

    pub fn set_len(&mut self, inode: Inode, len: u64) -> Result<()> {
        let now = self.begin_on(Call::SetLen, inode)?;
        self.file(inode)?.0.set_len(len);
        self.end(now);
        Ok(())
    }

    pub fn sync(&mut self, inode: Inode) -> Result<()> {
        let now = self.begin_on(Call::Sync, inode)?;
        let (file, rng, behaviour) = self.file(inode)?;
        if !rng.chance(behaviour.lies) {
            file.sync();
            if behaviour.names == Names::Journaled {
                self.commit_journal();
            }
        }
        self.end(now);
        Ok(())
    }

    pub fn sync_dir(&mut self, dir: Inode) -> Result<()> {
        let now = self.begin_on(Call::SyncDir, dir)?;
        let is_within_one = |change: &Change| change.iter().all(|(other, ..)| *other == change[0].0);
        if self.behaviour.names == Names::Synced && self.journal.iter().all(is_within_one) {
            for change in self.journal.extract_if(.., |change| change[0].0 == dir).collect::<Vec<_>>() {
                self.commit(change);
            }
        } else {
            // A rename across directories commits the whole journal, which avoids impossible orderings.
            self.commit_journal();
        }
        self.forget_unreachable();
        self.end(now);
        Ok(())
    }

    /// Makes everything durable.
    pub fn sync_all(&mut self) {
        self.commit_journal();
        for node in self.nodes.values_mut() {
            if let Kind::File(file) = &mut node.kind {
                file.sync();
            }
        }
    }

    /// Simulates the restart after a power cut: only data that reached the disk remains.
    pub fn recover(&mut self, loss: Loss) {
        if loss == Loss::Some {
            self.commit_some();
        }
        self.journal.clear();
        for node in self.nodes.values_mut() {
            node.opens = 0;
            match &mut node.kind {
                Kind::File(file) if loss == Loss::All => file.lose(),
                Kind::File(file) => file.lose_some(&mut self.rng),
                Kind::Dir { live, durable } => live.clone_from(durable),
            }
        }
        self.forget_unreachable();
    }

    /// Persists a random prefix of each directory's changes, or of all changes with [`Names::Journaled`].
    fn commit_some(&mut self) {
        let per_mille = self.rng.pick(&[0, 100, 500]);
        let mut ended = BTreeSet::new();
        for change in std::mem::take(&mut self.journal) {
            let is_one_journal = self.behaviour.names == Names::Journaled;
            let dirs: Vec<Inode> =
                change.iter().map(|(dir, ..)| if is_one_journal { ROOT } else { *dir }).collect();
            if dirs.iter().any(|dir| ended.contains(dir)) || self.rng.chance(per_mille) {
                ended.extend(dirs);
            } else {
                self.commit(change);
            }
        }
    }

    /// Copies the visible files to a real directory for debugging.
    pub fn copy_to(&self, dir: Inode, folder: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        for (name, inode) in self.entries(dir)? {
            match self.kind(*inode)? {
                Kind::File(file) => std::fs::write(folder.join(name), file.live().read(0, u64::MAX))?,
                Kind::Dir { .. } => self.copy_to(*inode, &folder.join(name))?,
            }
        }
        Ok(())
    }

    /// Frees nodes that are closed and have no visible, durable or journaled name.
    fn forget_unreachable(&mut self) {
        let mut named = BTreeSet::from([ROOT]);
        for node in self.nodes.values() {
            if let Kind::Dir { live, durable } = &node.kind {
                named.extend(live.values().chain(durable.values()));
            }
        }
        named.extend(self.journal.iter().flatten().filter_map(|(_, _, inode)| *inode));
        self.nodes.retain(|inode, node| node.opens > 0 || named.contains(inode));
    }

    fn file(&mut self, inode: Inode) -> Result<(&mut File, &mut Rng, Behaviour)> {
        match self.nodes.get_mut(&inode).map(|node| &mut node.kind) {
            Some(Kind::File(file)) => Ok((file, &mut self.rng, self.behaviour)),
            Some(Kind::Dir { .. }) => Err(Errno::ISDIR),
            None => Err(Errno::STALE),
        }
    }

    fn change(&mut self, change: Change) {
        for (dir, name, inode) in &change {
            if let Some(Node { kind: Kind::Dir { live, .. }, .. }) = self.nodes.get_mut(dir) {
                set(live, name, *inode);
            }
        }
        self.journal.push(change);
        if self.behaviour.names == Names::AtOnce {
            self.commit_journal();
        }
    }

    fn commit(&mut self, change: Change) {
        for (dir, name, inode) in &change {
            if let Some(Node { kind: Kind::Dir { durable, .. }, .. }) = self.nodes.get_mut(dir) {
                set(durable, name, *inode);
            }
        }
    }

    fn commit_journal(&mut self) {
        for change in std::mem::take(&mut self.journal) {
            self.commit(change);
        }
        if self.behaviour.names == Names::Journaled {
            for node in self.nodes.values_mut() {
                if let Kind::File(file) = &mut node.kind {
                    file.commit_lengths();
                }
            }
        }
    }

    fn begin_on(&mut self, call: Call, inode: Inode) -> Result<Option<When>> {
        let name = self.node(inode)?.name.clone();
        self.begin(call, &name)
    }

    /// Starts a call. Fails if the power is off. Returns `Some` if the power is cut during or after this
    /// call.
    fn begin(&mut self, call: Call, name: &str) -> Result<Option<When>> {
        if self.power.is_off() {
            return Err(Errno::IO);
        }
        let now = self.moment.take_if(|moment| {
            let is_meant = moment.call == call && name.contains(moment.name);
            moment.nth -= u64::from(is_meant);
            moment.nth == 0
        });
        let now = now.map(|moment| moment.when);
        if now == Some(When::Before) {
            self.power.cut();
            return Err(Errno::IO);
        }
        Ok(now)
    }

    fn end(&mut self, now: Option<When>) {
        if now.is_some() {
            self.power.cut();
        }
    }
}

fn set(entries: &mut Entries, name: &str, inode: Option<Inode>) {
    match inode {
        Some(inode) => entries.insert(name.to_owned(), inode),
        None => entries.remove(name),
    };
}
