//! Measures what the archive costs: the same puts on two members of ours, one of which archives to a local MinIO.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use proto::etcdserverpb as pb;
use support::failure::{OrFail, Outcome};
use support::member::WAIT;
use support::s3::{self, Fault, Kind, Relay};

use crate::Plan;
use crate::load::{Pool, Work};
use crate::paced::puts_during;
use crate::results::{Run, figures};
use crate::rows::Side;
use crate::server::Server;
use crate::work::{PUT, encode, scatter};

pub const ROW: &str = "archive";

const CLIENTS: usize = 100;
const KEYS: u64 = 10_000;
const PUTS_PER_SLICE: u64 = 20_000;
const PACED_PER_SECOND: u64 = 1_000;
/// Two and a half times the default of `--archive`.
const HANG_MS: u64 = 25_000;

const VALUE_BYTES: usize = 1024;
const RANDOM_BYTES: usize = VALUE_BYTES / 4;
const TEXT: &[u8] = br#"{"f:metadata":{"f:labels":{"f:app":{}}},"f:spec":{"f:containers":{"f:image":{}}}},"#;

const SENT_BYTES: &str = "kelson_archive_sent_bytes_total";

/// A member, its clients and its measurements.
struct Subject {
    server: Server,
    pool: Pool,
    puts: Puts,
    side: Side,
}

pub fn run(plan: &Plan, home: &Path) -> Outcome<Run> {
    let minio = s3::Server::start(Kind::Minio, &home.join("minio"))?;
    let relay = Relay::start(minio.bucket.endpoint)?;
    let mut variables = minio.bucket.through(&relay).variables(ROW);
    variables.push(("ETCD_ARCHIVE", plan.by_size("10s", "2s", "200ms").to_owned()));
    let mut off = Subject::start(plan, &home.join("off"), &[("ETCD_S3", "false".to_owned())])?;
    let mut on = Subject::start(plan, &home.join("on"), &variables)?;
    WAIT.until_true("the first proof", || {
        Ok(on.server.metric("kelson_archive_last_verified_timestamp_seconds")? > 0.0)
    })?;

    let sent_before = on.server.metric(SENT_BYTES)?;
    alternate(plan, [&mut off, &mut on])?;
    // The work that the archive has put off belongs to its cost.
    let (ended, cpu_before) = (Instant::now(), on.server.cpu_seconds()?);
    let lag_secs = on.server.metric("kelson_archive_lag_seconds")?;
    wait_until_archived(&on.server)?;
    on.side.cpu_seconds += on.server.cpu_seconds()? - cpu_before;
    eprintln!("the archive caught up {:.1} s after the last put", ended.elapsed().as_secs_f64());
    let sent_bytes = on.server.metric(SENT_BYTES)? - sent_before;

    let longest_off = off.longest_paced_put_ms(plan)?;
    relay.set(Some(Fault::Hang))?;
    let longest_on = on.longest_paced_put_ms(plan)?;
    relay.set(None)?;
    wait_until_archived(&on.server)?;

    let (rate_off, rate_on) = (off.side.slice.per_second(), on.side.slice.per_second());
    let millions = on.side.slice.ops as f64 / 1e6;
    Ok(vec![figures([
        ("puts per s without the archive", rate_off),
        ("puts per s with the archive", rate_on),
        ("loss, %", 100.0 * (1.0 - rate_on / rate_off)),
        ("lag of the archive at the last put, s", lag_secs),
        ("CPU s per million puts without the archive", off.side.cpu_seconds / millions),
        (
            "further CPU s per million puts for the archive",
            (on.side.cpu_seconds - off.side.cpu_seconds) / millions,
        ),
        ("MiB sent per million puts", sent_bytes / f64::from(1 << 20) / millions),
        ("longest paced put without the archive, ms", longest_off),
        ("longest paced put while the bucket hangs, ms", longest_on),
    ])])
}

/// Runs slices on each member in turn. The other one is frozen, so that background work falls into its own slices.
fn alternate(plan: &Plan, mut subjects: [&mut Subject; 2]) -> Outcome {
    subjects.iter_mut().try_for_each(|subject| subject.server.member.freeze())?;
    let started = Instant::now();
    loop {
        for Subject { server, pool, puts, side } in &mut subjects {
            server.member.thaw()?;
            side.measure(std::slice::from_ref(server), || {
                pool.run(CLIENTS, plan.sized(PUTS_PER_SLICE), puts)
            })?;
            server.member.freeze()?;
        }
        if started.elapsed() >= plan.row_time {
            return subjects.iter_mut().try_for_each(|subject| subject.server.member.thaw());
        }
    }
}

fn wait_until_archived(server: &Server) -> Outcome {
    let now_secs = SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64();
    WAIT.every(Duration::from_millis(250)).until_true("the archive catches up", || {
        Ok(server.metric("kelson_archive_last_success_timestamp_seconds")? >= now_secs)
    })
}

impl Subject {
    fn start(plan: &Plan, folder: &Path, variables: &[(&str, String)]) -> Outcome<Subject> {
        let mut member = Server::define(plan.programs.last().or_fail("no server")?, 0, folder, plan)?;
        // The caller's own settings for S3 must not reach this member.
        member.variables.retain(|(name, _)| !name.starts_with("AWS_") && !name.starts_with("ETCD_S3"));
        for (name, value) in variables {
            member.variable(name, value);
        }
        let server = Server::launch(vec![member], plan)?.pop().or_fail("no member")?;
        Ok(Subject { pool: Pool::open(&server.endpoint, 10)?, server, puts: Puts(0), side: Side::default() })
    }

    fn longest_paced_put_ms(&mut self, plan: &Plan) -> Outcome<f64> {
        let time = Duration::from_millis(plan.sized(HANG_MS));
        let ((), puts) =
            puts_during(&self.server.endpoint, &mut self.puts, plan.sized(PACED_PER_SECOND), || {
                std::thread::sleep(time);
                Ok(())
            })?;
        support::ensure!(puts.refused == 0, "{} puts were refused", puts.refused);
        Ok(puts.longest.as_secs_f64() * 1e3)
    }
}

/// Puts of values that compress to about a quarter. Holds the number of puts so far.
struct Puts(u64);

impl Work for Puts {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        self.0 += 1;
        let mut value = Vec::with_capacity(VALUE_BYTES);
        // Random fields and fixed text alternate, as in an object.
        let fields = (RANDOM_BYTES / 8) as u64;
        for (field, text) in
            (0..fields).zip(TEXT.chunks_exact((VALUE_BYTES - RANDOM_BYTES) / fields as usize).cycle())
        {
            value.extend_from_slice(&scatter(self.0 * fields + field).to_le_bytes());
            value.extend_from_slice(text);
        }
        let key = format!("/registry/pods/default/pod-{:06}", self.0 % KEYS);
        encode(&pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }, message);
        PUT
    }
}
