//! Disk faults through a preloaded library: slow IO, a full disk and loss of unsynced writes.
//!
//! Unlike a power cut, a kill loses nothing that the process passed to the kernel. So by default the library
//! buffers WAL writes in the process until they are synced, which makes each kill a power cut for the WAL.
//! Other files are written at once.
//!
//! Go programs bypass libc. A launcher can delay their syncs, but the other faults do not apply to them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::{During, Outcome};

const SOURCES: [(&str, &str); 3] = [
    ("control.h", include_str!("control.h")),
    ("preload.c", include_str!("preload.c")),
    ("launcher.c", include_str!("launcher.c")),
];

/// The simulated behaviour of a member's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    pub sync_delay_ms: u32,
    /// A further delay for the syncs of WAL segments only.
    pub wal_sync_delay_ms: u32,
    pub write_delay_ms: u32,
    pub is_full: bool,
    /// Whether a kill loses unsynced WAL writes.
    pub loses_unsynced: bool,
}

impl Default for Disk {
    fn default() -> Disk {
        Disk {
            sync_delay_ms: 0,
            wal_sync_delay_ms: 0,
            write_delay_ms: 0,
            is_full: false,
            loses_unsynced: true,
        }
    }
}

/// The library that is preloaded and the launcher, built once for a run.
#[derive(Clone, Debug)]
pub struct Library {
    library: PathBuf,
    launcher: PathBuf,
    folder: PathBuf,
}

impl Library {
    /// Compiles both into `folder`, an absolute path. Needs a C compiler, as the project itself does.
    pub fn build(folder: &Path) -> Outcome<Library> {
        let folder = folder.join("slow-disk");
        fs::create_dir_all(&folder).during(folder.display())?;
        SOURCES.iter().try_for_each(|(name, text)| fs::write(folder.join(name), text).during(name))?;
        for arguments in ["-shared -fPIC -o preload.so preload.c -ldl", "-pthread -o launcher launcher.c"] {
            let mut compiler = Command::new("cc");
            compiler.current_dir(&folder).args(["-O1", "-Wall"]).args(arguments.split(' '));
            crate::process::output(&mut compiler).during("cc")?;
        }
        Ok(Library { library: folder.join("preload.so"), launcher: folder.join("launcher"), folder })
    }

    /// Sets a member's disk behaviour, with immediate effect on a running member.
    pub fn set(&self, slot: usize, disk: Disk) -> Outcome {
        let flags = [u32::from(disk.is_full), u32::from(disk.loses_unsynced)];
        let numbers = [disk.sync_delay_ms, disk.write_delay_ms, flags[0], flags[1], disk.wal_sync_delay_ms];
        let bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_ne_bytes()).collect();
        // Overwrite in place, because the member has the file mapped.
        let path = self.control(slot);
        let mut options = fs::OpenOptions::new();
        let file = options.create(true).write(true).truncate(false).open(&path).during(path.display())?;
        std::os::unix::fs::FileExt::write_all_at(&file, &bytes, 0).during(path.display())
    }

    /// Returns the environment variables that enable the library for a member.
    pub fn environment(&self, slot: usize, data: &Path) -> [(&'static str, PathBuf); 3] {
        [
            ("LD_PRELOAD", self.library.clone()),
            ("SLOW_DISK", self.control(slot)),
            ("SLOW_DISK_FOLDER", data.to_owned()),
        ]
    }

    /// Returns a command line that executes its further arguments with delayed syncs. It works for any program, and
    /// ignores all of [`Disk`] except `sync_delay_ms`.
    pub fn launcher(&self, slot: usize) -> [String; 3] {
        [
            "env".to_owned(),
            format!("SLOW_DISK={}", self.control(slot).display()),
            self.launcher.display().to_string(),
        ]
    }

    fn control(&self, slot: usize) -> PathBuf {
        self.folder.join(format!("disk-{slot}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Bench {
        _temporary: tempfile::TempDir,
        data: PathBuf,
        library: Library,
    }

    impl Bench {
        fn new() -> Bench {
            let temporary = tempfile::tempdir().unwrap();
            let folder = fs::canonicalize(temporary.path()).unwrap();
            let data = folder.join("data");
            fs::create_dir_all(&data).unwrap();
            let library = Library::build(&folder).unwrap();
            Bench { _temporary: temporary, data, library }
        }

        /// Runs `dd` on `path` with the library preloaded. Returns whether it succeeded, and its stderr.
        fn write(&self, path: &Path) -> (bool, String) {
            let mut command = Command::new("dd");
            command.args(["if=/dev/zero", "bs=512", "count=1"]).arg(format!("of={}", path.display()));
            let output = command.envs(self.library.environment(0, &self.data)).output().unwrap();
            (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
        }

        /// Builds and runs a program that writes `a`, syncs, appends `b` and kills itself.
        fn killed_writer(&self, path: &Path) {
            let (source, program) = (self.data.join("w.c"), self.data.join("w"));
            let text = "#define _GNU_SOURCE\n#include <fcntl.h>\n#include <signal.h>\n#include <unistd.h>\n\
                int main(int n, char **a) { int f = open(a[n - 1], O_RDWR | O_CREAT, 0600);\n\
                pwrite64(f, \"a\", 1, 0); fdatasync(f); pwrite64(f, \"b\", 1, 1); raise(SIGKILL); }";
            fs::write(&source, text).unwrap();
            assert!(Command::new("cc").arg("-o").args([&program, &source]).status().unwrap().success());
            let environment = self.library.environment(0, &self.data);
            let ended = Command::new(&program).arg(path).envs(environment).status().unwrap();
            assert!(!ended.success(), "it kills itself");
        }
    }

    #[test]
    fn a_full_disk_takes_nothing_and_only_its_own_folder_is_full() {
        let bench = Bench::new();
        bench.library.set(0, Disk::default()).unwrap();
        assert!(bench.write(&bench.data.join("a")).0);
        bench.library.set(0, Disk { is_full: true, ..Disk::default() }).unwrap();
        let (success, why) = bench.write(&bench.data.join("b"));
        assert!(!success && why.contains("No space left"), "{why}");
        assert!(bench.write(&bench.data.with_file_name("c")).0);
    }

    #[test]
    fn the_launcher_delays_syncs_and_lets_them_succeed() {
        let bench = Bench::new();
        bench.library.set(0, Disk { sync_delay_ms: 200, ..Disk::default() }).unwrap();
        let [program, arguments @ ..] = bench.library.launcher(0);
        let mut command = Command::new(program);
        command.args(arguments).args(["dd", "if=/dev/zero", "of=a", "count=1", "conv=fdatasync"]);
        let started = std::time::Instant::now();
        crate::process::output(command.current_dir(&bench.data)).unwrap();
        // A busy machine can only lengthen the time.
        assert!(started.elapsed().as_millis() >= 200);
    }

    /// Re-executes itself with the library preloaded, and then writes through `RealDisk`.
    #[test]
    fn a_full_disk_refuses_the_writes_and_reservations_of_the_server() {
        use disk::{Disk as _, OpenMode, RealDisk};
        if let Some(data) = std::env::var_os("SLOW_DISK_FOLDER") {
            let file = RealDisk.open(&Path::new(&data).join("segment"), OpenMode::CreateNew).unwrap();
            assert!(disk::is_full(&file.write_at(b"a", 0).unwrap_err()));
            assert!(disk::is_full(&file.allocate(4096).unwrap_err()));
            return;
        }
        let bench = Bench::new();
        bench.library.set(0, Disk { is_full: true, ..Disk::default() }).unwrap();
        let mut again = Command::new(std::env::current_exe().unwrap());
        again.arg("a_full_disk_refuses_the_writes_and_reservations_of_the_server");
        let output = again.envs(bench.library.environment(0, &bench.data)).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        assert_eq!(fs::read(bench.data.join("segment")).unwrap(), b"");
    }

    #[test]
    fn a_killed_process_loses_what_it_did_not_sync() {
        let bench = Bench::new();
        for (loses_unsynced, left) in [(true, "a"), (false, "ab")] {
            bench.library.set(0, Disk { loses_unsynced, ..Disk::default() }).unwrap();
            let log = bench.data.join(format!("{loses_unsynced}.wal"));
            bench.killed_writer(&log);
            assert_eq!(fs::read_to_string(&log).unwrap(), left);
            let other = bench.data.join(format!("{loses_unsynced}.db"));
            bench.killed_writer(&other);
            assert_eq!(fs::read_to_string(&other).unwrap(), "ab", "other files are written at once");
        }
    }
}
