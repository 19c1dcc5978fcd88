//! The suite `packages`: installs the files of `cargo xtask release` on a real Debian, as the guides describe.

mod bootstrap;
mod contents;
mod debian;
mod install;
mod master;
mod refusals;
mod switch;

use std::process::Command;

use crate::options::Options;
use crate::shell::succeed;
use debian::Debian;
use support::failure::Outcome;
use support::guide::Guide;

pub fn run(options: &Options) -> Outcome {
    let folder = tempfile::tempdir()?;
    let release = folder.path().join("release");
    let xtask = std::env::current_exe()?.with_file_name("xtask");
    succeed(
        Command::new(xtask).args(["release", "--programs"]).arg(&options.ours).arg("--out").arg(&release),
    )?;
    contents::check(&release)?;
    let issue = options.root.join("deploy/certificates.sh");
    succeed(Command::new(issue).args(master::CERTIFICATES).current_dir(&release))?;

    let system = bootstrap::root(&options.root.join("target/debootstrap"))?;
    let debian = Debian::boot(&system, &release, &options.upstream)?;
    let (install, switch) = (Guide::read("docs/install.md")?, Guide::read("docs/switch/systemd.md")?);
    install::packages(&debian, &install)?;
    refusals::check(&debian)?;
    switch::in_one_step(&debian, &switch)?;
    switch::over_etcd_3_6(&debian, &switch)?;
    master::check(&debian)?;
    install::tarball(&debian, &install)?;
    install.finish()?;
    switch.finish()
}
