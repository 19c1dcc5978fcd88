//! `watch`: prints events as they occur. With `-i`, reads any number of watch requests from stdin.

use std::os::unix::ffi::OsStringExt;

use client::{Client, Watcher, prefix_end};
use cobra::parse::parse_flags;
use cobra::{Command, Exit, Flag, Flags, Invocation, Outcome, exit, print, print_diagnostic};
use golang::quote::{quote, words};
use proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use proto::mvccpb::{Event, event::EventType};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::broadcast;

use super::group;
use crate::connection::Session;
use crate::output::{Answer, Format, yaml};
use crate::{process, wait};

pub static WATCH: Command = Command {
    name: "watch",
    usage: "watch [options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...]",
    short: "Watches events stream on keys or prefixes",
    group: Some(group::KEY_VALUE),
    flags: &[
        Flag::bool("interactive", "Interactive mode").short('i'),
        Flag::bool("prefix", "Watch on a prefix if prefix is set"),
        Flag::int("rev", "Revision to start watching"),
        Flag::bool("prev-kv", "get the previous key-value pair before the event happens"),
        Flag::bool("progress-notify", "get periodic watch progress notification from server"),
        yaml::SHOW_SECRETS,
    ],
    run: Some(|invocation| wait(run(invocation))),
    ..Command::EMPTY
};

const KEY_VARIABLE: &str = "ETCDCTL_WATCH_KEY";
const RANGE_END_VARIABLE: &str = "ETCDCTL_WATCH_RANGE_END";

const BAD_NUMBER: &str = "bad number of arguments";
const NOTHING_TO_RUN: &str = "bad number of arguments (found separator --, but no commands)";
const TWO_KEYS: &str = "bad number of arguments (found conflicting environment key)";

/// The key and range end from environment variables, which replace the arguments.
pub(super) struct Environment {
    pub(super) key: Option<Vec<u8>>,
    pub(super) range_end: Option<Vec<u8>>,
}

/// The keys to watch, and the command to run for each event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    args: Vec<Vec<u8>>,
    exec: Vec<Vec<u8>>,
}

async fn run(mut invocation: Invocation) -> Outcome {
    let environment = Environment::read()?;
    if invocation.flags.bool("interactive") {
        return interactive(invocation, environment).await;
    }
    let Invocation { args, args_before_dash, .. } = &invocation;
    let plan = plan(args, *args_before_dash, &environment).map_err(Exit::bad_args)?;
    let session = Session::new(&mut invocation, &[KEY_VARIABLE, RANGE_END_VARIABLE]).await?;
    let client = session.client().await?;
    let create = create_request(&plan.args, &invocation.flags).map_err(Exit::bad_args)?;
    let watcher = client.watch(create, true);
    let (_progress_sender, progress) = broadcast::channel(1);
    show(watcher, progress, session.format.with_secrets_of(&invocation.flags), &plan.exec).await?;
    Err(Exit::new(exit::INTERRUPTED, "watch is canceled by the server"))
}

impl Environment {
    fn read() -> Result<Environment, Exit> {
        let read = |name| std::env::var_os(name).map(OsStringExt::into_vec).filter(|value| !value.is_empty());
        let environment = Environment { key: read(KEY_VARIABLE), range_end: read(RANGE_END_VARIABLE) };
        match &environment {
            Environment { key: None, range_end: Some(range_end) } => Err(Exit::bad_args(format!(
                "{KEY_VARIABLE} is empty but got {RANGE_END_VARIABLE}={}",
                quote(range_end)
            ))),
            _ => Ok(environment),
        }
    }
}

/// Splits the arguments at `--` into keys and a command. The keys may come from the environment instead.
fn plan(
    args: &[Vec<u8>],
    before_dash: Option<usize>,
    environment: &Environment,
) -> Result<Plan, &'static str> {
    let (keys, exec) = args.split_at(before_dash.unwrap_or(args.len()));
    if before_dash.is_some() && exec.is_empty() {
        return Err(NOTHING_TO_RUN);
    }
    let mut all = Vec::new();
    if let Some(key) = &environment.key {
        if !keys.is_empty() {
            return Err(TWO_KEYS);
        }
        all.push(key.clone());
        all.extend(environment.range_end.clone());
    }
    all.extend_from_slice(keys);
    if all.is_empty() {
        return Err(BAD_NUMBER);
    }
    Ok(Plan { args: all, exec: exec.to_vec() })
}

fn create_request(args: &[Vec<u8>], flags: &Flags) -> Result<WatchCreateRequest, &'static str> {
    let key = args.first().ok_or(BAD_NUMBER)?;
    let prefix = flags.bool("prefix");
    let (key, range_end) = match args {
        [_, _] if prefix => return Err("`range_end` and `--prefix` are mutually exclusive"),
        [key, range_end] => (key.clone(), range_end.clone()),
        _ if prefix && key.is_empty() => (vec![0], vec![0]),
        _ if prefix => (key.clone(), prefix_end(key)),
        _ => (key.clone(), Vec::new()),
    };
    Ok(WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: flags.int("rev"),
        prev_kv: flags.bool("prev-kv"),
        progress_notify: flags.bool("progress-notify"),
        ..Default::default()
    })
}

/// Reads `watch …` and `progress` lines until the input ends, which is an error.
async fn interactive(mut invocation: Invocation, environment: Environment) -> Outcome {
    let session = Session::new(&mut invocation, &[KEY_VARIABLE, RANGE_END_VARIABLE]).await?;
    let client = session.client().await?;
    let format = session.format.with_secrets_of(&invocation.flags);
    let (progress_requests, _) = broadcast::channel(16);
    let mut input = BufReader::new(tokio::io::stdin());
    let mut watches = tokio::task::JoinSet::new();
    loop {
        let mut line = Vec::new();
        tokio::select! {
            read = input.read_until(b'\n', &mut line) => {
                read.map_err(Exit::error)?;
            }
            // If the command run for an event fails, exit.
            Some(ended) = watches.join_next() => match ended {
                Ok(Err(exit)) => return Err(exit),
                _ => continue,
            },
        }
        if line.pop() != Some(b'\n') {
            return Err(Exit::new(exit::INVALID_INPUT, "error reading watch request line: EOF"));
        }
        let shown = String::from_utf8_lossy(&line).into_owned();
        let words = words(&line).map_err(|reason| Exit::new(exit::INVALID_INPUT, reason))?;
        match words.first().map(Vec::as_slice) {
            None => print_diagnostic(format!("Invalid command: {shown} (watch and progress supported)")),
            Some(b"watch") if words.len() < 2 && environment.key.is_none() => {
                print_diagnostic(format!("Invalid command {shown} (command type or key is not provided)"));
            }
            Some(b"watch") => {
                if let Some((watcher, exec, flags)) =
                    start_interactive(&client, &words[1..], &environment, &shown)?
                {
                    let (progress, format) = (progress_requests.subscribe(), format.with_secrets_of(&flags));
                    watches.spawn(async move { show(watcher, progress, format, &exec).await });
                }
            }
            // Sending fails, harmlessly, if there is no watch.
            Some(b"progress") => drop(progress_requests.send(())),
            Some(_) => print_diagnostic(format!("Invalid command {shown} (only support watch)")),
        }
    }
}

/// A watch, the command to run for its events, and the flags of its line.
type InteractiveWatch = Option<(Watcher, Vec<Vec<u8>>, Flags)>;

/// Starts the watch of an interactive line. Returns `None` if its key range is invalid; the error has been
/// printed.
fn start_interactive(
    client: &Client,
    words: &[Vec<u8>],
    environment: &Environment,
    shown: &str,
) -> Result<InteractiveWatch, Exit> {
    let (plan, flags, create) = parse_interactive(words, environment)?;
    match create {
        Ok(create) => Ok(Some((client.watch(create, true), plan.exec, flags))),
        Err(reason) => {
            print_diagnostic(format!("Invalid command {shown} ({reason})"));
            Ok(None)
        }
    }
}

/// Parses the words after `watch`. The outer error ends the session; the inner one only rejects this line.
pub(super) fn parse_interactive(
    words: &[Vec<u8>],
    environment: &Environment,
) -> Result<(Plan, Flags, Result<WatchCreateRequest, &'static str>), Exit> {
    let mut flags = Flags::of(WATCH.flags.iter(), [].iter());
    let (args, before_dash) = parse_flags(&mut flags, words).map_err(Exit::bad_args)?;
    let plan = plan(&args, before_dash, environment).map_err(Exit::bad_args)?;
    let create = create_request(&plan.args, &flags);
    Ok((plan, flags, create))
}

/// Prints responses, and runs `exec` for each event, until the watch ends.
async fn show(
    mut watcher: Watcher,
    mut progress: broadcast::Receiver<()>,
    format: Format,
    exec: &[Vec<u8>],
) -> Outcome {
    loop {
        let response = tokio::select! {
            next = watcher.next() => match next {
                Ok(Some(response)) if response.canceled => canceled(response),
                Ok(Some(response)) => response,
                Ok(None) => return Ok(()),
                Err(error) => refused(error),
            },
            Ok(()) = progress.recv() => {
                // If the stream is broken, the next `watcher.next()` reopens it.
                let _broken = watcher.request_progress().await;
                continue;
            }
        };
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let notice = response.events.is_empty() && !response.canceled && response.compact_revision == 0;
        if notice && revision != 0 {
            let comment_mark = if matches!(format, Format::Yaml(_)) { "# " } else { "" };
            print(format!("{comment_mark}progress notify: {revision}\n").as_bytes());
        }
        format.print(&Answer::Watch(&response))?;
        if !exec.is_empty() {
            for event in &response.events {
                execute(exec, revision, event).await?;
            }
        }
    }
}

/// Reports a cancellation and returns the response to print: the original after a compaction, otherwise an
/// empty one.
fn canceled(response: WatchResponse) -> WatchResponse {
    let error = client::Error::canceled(&response);
    if response.compact_revision == 0 {
        return refused(error);
    }
    print_diagnostic(format!("watch was canceled ({error})"));
    response
}

/// Reports a watch error and returns an empty response. Compat: etcd's client does the same.
fn refused(error: client::Error) -> WatchResponse {
    print_diagnostic(format!("watch was canceled ({error})"));
    WatchResponse { header: Some(ResponseHeader::default()), canceled: true, ..Default::default() }
}

/// Runs the command with the event in its environment, and waits for it.
async fn execute(exec: &[Vec<u8>], revision: i64, event: &Event) -> Outcome {
    let kv = event.kv.clone().unwrap_or_default();
    let kind = if event.r#type() == EventType::Put { "PUT" } else { "DELETE" };
    let variables = [
        ("ETCD_WATCH_REVISION", revision.to_string()),
        ("ETCD_WATCH_EVENT_TYPE", format!("\"{kind}\"")),
        ("ETCD_WATCH_KEY", quote(&kv.key)),
        ("ETCD_WATCH_VALUE", quote(&kv.value)),
    ];
    process::run(exec, &variables.map(|(name, value)| (name, value.into_bytes()))).await.map_err(|failure| {
        let shown: Vec<_> = exec.iter().map(quote).collect();
        print_diagnostic(format!("command [{}] error ({})", shown.join(" "), failure.reason));
        Exit::silent(exit::ERROR)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(words: &[&str]) -> Vec<Vec<u8>> {
        words.iter().map(|word| word.as_bytes().to_vec()).collect()
    }

    const NONE: Environment = Environment { key: None, range_end: None };

    #[test]
    fn keys_and_commands() {
        let planned = plan(&bytes(&["a", "b", "echo", "x"]), Some(2), &NONE).unwrap();
        assert_eq!(planned, Plan { args: bytes(&["a", "b"]), exec: bytes(&["echo", "x"]) });
        assert_eq!(plan(&bytes(&["a"]), Some(1), &NONE), Err(NOTHING_TO_RUN));
        assert_eq!(plan(&[], None, &NONE), Err(BAD_NUMBER));
        assert_eq!(plan(&bytes(&["echo"]), Some(0), &NONE), Err(BAD_NUMBER));
    }

    #[test]
    fn keys_from_the_environment() {
        let environment = Environment { key: Some(b"a".to_vec()), range_end: Some(b"b".to_vec()) };
        let planned = plan(&bytes(&["echo"]), Some(0), &environment).unwrap();
        assert_eq!(planned, Plan { args: bytes(&["a", "b"]), exec: bytes(&["echo"]) });
        assert_eq!(plan(&bytes(&["c"]), None, &environment), Err(TWO_KEYS));
        assert_eq!(plan(&bytes(&["c", "echo"]), Some(1), &environment), Err(TWO_KEYS));
    }
}
