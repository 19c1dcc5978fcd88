//! `top`: shows what fills a snapshot or database file.

use std::sync::Arc;

use cobra::{Args, Command, Exit, Invocation, Outcome};
use top::{Options, Origin, Reading, escape_message, flags};

use super::{db_path, lock_wait, must_exist, path, print_hints};
use crate::history::HistoryError;
use crate::open::OpenError;
use crate::{hints, usage};

pub static TOP: Command = Command {
    name: "top",
    usage: "top <snapshot file | database file | data directory>",
    short: "Shows what fills a snapshot or a stopped member's database",
    flags: &[flags::BY, flags::KIND, flags::LIMIT, flags::NAMESPACE, flags::ONCE, flags::SORT],
    args: Args::Exactly(1),
    needs_full_name: true,
    run: Some(|invocation| {
        run(&invocation).map_err(|exit| Exit { message: exit.message.as_deref().map(escape_message), ..exit })
    }),
    ..Command::EMPTY
};

fn run(invocation: &Invocation) -> Outcome {
    let flags = &invocation.flags;
    let options = Options::read(flags)?;
    let given = path(&invocation.args[0]);
    let is_dir = given.is_dir();
    let file = if is_dir { db_path(&given) } else { given };
    let hint =
        is_dir.then(|| "pass the member's --data-dir, which contains the directory \"member\"".to_owned());
    must_exist(&file).map_err(|error| Exit::error(error).with_hint(hint))?;
    let report = usage::count(&file, lock_wait(flags)).map_err(|error| {
        let hint = match error {
            HistoryError::Open(OpenError::Locked { .. }) => {
                Some("for a running member, use \"etcdctl top\"".to_owned())
            }
            _ => hints::for_file(&file),
        };
        Exit::error(error).with_hint(hint)
    })?;
    let notes = hints::for_checksum(&file).into_iter().collect();
    let reading =
        Arc::new(Reading { report: Some(report), origin: Origin::File, notes, ..Reading::default() });
    if options.is_live() {
        return Ok(top::show(&options, || reading.clone())?);
    }
    options.print(&reading);
    print_hints(flags, reading.notes.iter().map(|note| escape_message(note)));
    Ok(())
}
