//! Command declarations: names, help texts, flags and the function to run.

use crate::exit::Outcome;
use crate::flags::{Flag, Flags};

/// A node of the tree of commands.
#[derive(Debug)]
pub struct Command {
    pub name: &'static str,
    /// The name with its arguments, as help shows it.
    pub usage: &'static str,
    pub short: &'static str,
    /// The description in the command's own help. If empty, `short` is used.
    pub long: &'static str,
    pub example: &'static str,
    /// The heading, one of [`Style::groups`], under which help lists the command.
    pub group: Option<&'static str>,
    pub flags: &'static [Flag],
    /// Flags of this command that its subcommands inherit.
    pub persistent_flags: &'static [Flag],
    pub args: Args,
    pub subcommands: &'static [&'static Command],
    /// Subcommands and `--flags` that do not exist here, each with the command to use instead.
    pub moved: &'static [(&'static str, &'static str)],
    /// Whether only the full name selects the command. A command that etcd lacks must not make an abbreviation ambiguous.
    pub needs_full_name: bool,
    pub run: Option<Run>,
    /// Only the root command's value is used.
    pub style: Style,
}

pub type Run = fn(Invocation) -> Outcome;

/// The parser's check of positional arguments. Commands may validate them further.
#[derive(Clone, Copy, Debug)]
pub enum Args {
    Any,
    Exactly(usize),
    /// Exactly one of these words. The usage line omits `[flags]`.
    OneOf(&'static [&'static str]),
}

/// The formatting of help and errors, which differs between the tools.
#[derive(Clone, Copy, Debug)]
pub struct Style {
    pub help: HelpText,
    pub root_flags: RootFlags,
    pub errors: Errors,
    /// Headings of the command groups, in display order.
    pub groups: &'static [&'static str],
}

/// The content of `--help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HelpText {
    /// Only the usage text, as printed after an error.
    UsageOnly,
    /// The description, the usage text and a footer.
    Full { footer: &'static str },
}

/// Whether usage texts list the root's persistent flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootFlags {
    Shown,
    Hidden,
}

/// How often a command line error is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Errors {
    Once,
    /// Twice: in Go, both cobra and the calling program print it.
    Twice,
    /// Like `Twice`, but the repetition has no `Error:` prefix and no newline.
    TwiceBare,
}

impl Command {
    /// Default values, for use as `..Command::EMPTY`.
    pub const EMPTY: Command = Command {
        name: "",
        usage: "",
        short: "",
        long: "",
        example: "",
        group: None,
        flags: &[],
        persistent_flags: &[],
        args: Args::Any,
        subcommands: &[],
        moved: &[],
        needs_full_name: false,
        run: None,
        style: Style {
            help: HelpText::Full { footer: "" },
            root_flags: RootFlags::Shown,
            errors: Errors::Once,
            groups: &[],
        },
    };
}

/// A parsed command line.
#[derive(Debug)]
pub struct Invocation {
    pub run: Run,
    /// The commands from the root down to the invoked one.
    pub path: Vec<&'static Command>,
    pub flags: Flags,
    /// Positional arguments. They are bytes because keys, values and paths need not be UTF-8.
    pub args: Vec<Vec<u8>>,
    /// The number of arguments before `--`, or `None` if there is no `--`.
    pub args_before_dash: Option<usize>,
}
