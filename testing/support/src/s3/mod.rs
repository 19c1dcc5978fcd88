//! Real S3 servers on loopback, and a relay that makes the network to them fail.
//!
//! The servers' programs must be on `PATH`. `cargo xtask archive` installs them, and `cargo test` never needs them.

mod bucket;
mod relay;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

pub use bucket::{Bucket, Object};
pub use relay::{Fault, Relay};

use crate::failure::{During, OrFail, Outcome};
use crate::log::Capture;
use crate::member::{Url, WAIT};
use crate::process::{self, Process};

const BUCKET: &str = "backups";
/// Garage prescribes the form of both keys.
const ACCESS_KEY: &str = "GK0123456789abcdef01234567";
const SECRET_KEY: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Minio,
    Garage,
}

impl Kind {
    pub const ALL: [Kind; 2] = [Kind::Minio, Kind::Garage];

    /// Returns the name of the server's program.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Minio => "minio",
            Kind::Garage => "garage",
        }
    }

    /// Returns a command that runs the server's program in `dir`, without the caller's environment.
    fn command(self, dir: &Path) -> Outcome<Command> {
        let folders = std::env::var_os("PATH").unwrap_or_default();
        let mut programs = std::env::split_paths(&folders).map(|folder| folder.join(self.name()));
        let program = programs.find(|program| program.is_file()).or_fail(format_args!(
            "{} is not on PATH; run `micromamba create -y -p DIR -c conda-forge minio-server garage`, \
             and add DIR/bin to PATH",
            self.name()
        ))?;
        let mut command = Command::new(std::path::absolute(program)?);
        command.current_dir(dir).env_clear().env("HOME", dir);
        Ok(command)
    }
}

/// A running server with one bucket. Dropping it kills the process.
pub struct Server {
    pub bucket: Bucket,
    pub process: Process,
}

impl Server {
    /// Starts a server with its files in `dir`, and waits until its bucket can be listed.
    pub fn start(kind: Kind, dir: &Path) -> Outcome<Server> {
        let dir = std::path::absolute(dir)?;
        fs::create_dir_all(&dir).during(dir.display())?;
        let bucket = Bucket {
            endpoint: Url::free()?,
            name: BUCKET.to_owned(),
            region: if kind == Kind::Garage { "garage" } else { "us-east-1" }.to_owned(),
            access_key: ACCESS_KEY.to_owned(),
            secret_key: SECRET_KEY.to_owned(),
        };
        let mut process = match kind {
            Kind::Minio => start_minio(&dir, &bucket)?,
            Kind::Garage => start_garage(&dir, &bucket)?,
        };
        process.wait_until("list the bucket", WAIT, |_| bucket.list("").is_ok())?;
        Ok(Server { bucket, process })
    }
}

fn start_minio(dir: &Path, bucket: &Bucket) -> Outcome<Process> {
    let mut command = Kind::Minio.command(dir)?;
    command.args(["server", "--quiet", "--address", &bucket.endpoint.address.to_string(), "data"]);
    command.envs([("MINIO_ROOT_USER", &bucket.access_key), ("MINIO_ROOT_PASSWORD", &bucket.secret_key)]);
    // No update check, no diagnostics sent to the maker, and no console with a listener of its own.
    command.envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
    let mut process = Process::start("minio", &mut command, &dir.join("log"), Capture::Append)?;
    process.wait_until("create the bucket", WAIT, |_| bucket.create().is_ok())?;
    Ok(process)
}

/// Garage contacts only the peers and trace collectors that its configuration names, and this one names none.
fn start_garage(dir: &Path, bucket: &Bucket) -> Outcome<Process> {
    let configuration = dir.join("garage.toml");
    fs::write(&configuration, garage_configuration(bucket, Url::free()?.address))?;
    let garage = |words: &[&str]| -> Outcome<Command> {
        let mut command = Kind::Garage.command(dir)?;
        command.env("RUST_LOG", "warn").arg("--config").arg(&configuration).args(words);
        Ok(command)
    };
    let run = |words: &[&str]| process::output(&mut garage(words)?).during(words.join(" "));
    let mut process = Process::start("garage", &mut garage(&["server"])?, &dir.join("log"), Capture::Append)?;
    process.wait_until("answer", WAIT, |_| run(&["status"]).is_ok())?;
    let address = run(&["node", "id", "--quiet"])?;
    let node = address.split('@').next().unwrap_or_default();
    run(&["layout", "assign", "--zone", "here", "--capacity", "100G", node])?;
    run(&["layout", "apply", "--version", "1"])?;
    run(&["key", "import", "--yes", &bucket.access_key, &bucket.secret_key])?;
    run(&["bucket", "create", &bucket.name])?;
    run(&["bucket", "allow", "--read", "--write", "--owner", "--key", &bucket.access_key, &bucket.name])?;
    Ok(process)
}

fn garage_configuration(bucket: &Bucket, rpc: SocketAddr) -> String {
    format!(
        r#"metadata_dir = "meta"
data_dir = "data"
db_engine = "sqlite"
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "{rpc}"
rpc_public_addr = "{rpc}"
rpc_secret = "{SECRET_KEY}"

[s3_api]
s3_region = "{}"
api_bind_addr = "{}"
"#,
        bucket.region, bucket.endpoint.address
    )
}
