//! Checks that a pod can start with Kelson's image. Source: docs/image.md.

use std::path::{Path, PathBuf};

use super::Launch;
use super::command::Command;

pub const WORKING_DIR: &str = "/var/lib/etcd";
const PROGRAMS: [&str; 4] =
    ["/bin/sh", "/usr/local/bin/etcd", "/usr/local/bin/etcdctl", "/usr/local/bin/etcdutl"];
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Adds a failure for each program of `commands` that neither the image nor a volume supplies. `place` names the
/// part of the manifest.
pub fn check_programs(commands: &[Command], place: &str, launch: &mut Launch) {
    for command in commands {
        let program = &command.words[0];
        let paths = candidates(command);
        if let Some(host) = paths.iter().filter_map(|path| launch.locate(path).ok()).find(|it| it.is_file()) {
            let text =
                format!("{place} runs {} of this machine: a new image does not replace it", host.display());
            launch.warnings.extend(command.is_etcd().then_some(text));
        } else if !paths.iter().any(|path| is_in_image(path, launch)) {
            let remedy = match command.is_etcd() {
                true => "run /usr/local/bin/etcd, and mount no volume over it",
                false => "do without it; the image has only etcd, etcdctl, etcdutl and /bin/sh",
            };
            launch.failures.push(format!("{place} runs {program}, which Kelson's image lacks: {remedy}"));
        }
    }
}

/// Returns the paths at which the system looks for the command's program.
fn candidates(Command { words, variables, dir }: &Command) -> Vec<PathBuf> {
    if words[0].contains('/') {
        return vec![dir.join(&words[0])];
    }
    let search_path = variables.get("PATH").map_or(PATH, String::as_str);
    search_path.split(':').map(|entry| dir.join(entry).join(&words[0])).collect()
}

fn is_in_image(path: &Path, launch: &Launch) -> bool {
    let is_hidden = launch.mounts.keys().any(|point| path.starts_with(point));
    !is_hidden && PROGRAMS.iter().any(|program| path == Path::new(program))
}
