//! Logging in the format of etcd's zap logger, one record per line, so that tools for etcd's logs keep
//! working.
//!
//! Libraries and our other crates log through `tracing`; this module is the only subscriber. Underscores in
//! field names become hyphens (`member_id` becomes `member-id`).

pub mod line;
mod queue;
mod retries;
mod rotation;
pub mod sampling;
pub mod sink;

use std::fmt;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use golang::system_error;
use serde_json::Value;
use server::{Conditions, FailuresExplained, Metrics};
use settings::Note;
pub use settings::log_options::Level;
use settings::log_options::{Format, LogOptions};
use tracing::field::{Field, Visit};
use tracing::span;
use tracing::subscriber::Interest;

use crate::advice::{self, Advice};
use line::{Caller, Record};
use retries::Retries;
use sampling::Sampler;
use sink::Sink;

/// How long the end of the process waits for a blocked output.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

fn level_of(level: tracing::Level) -> Level {
    match level {
        tracing::Level::ERROR => Level::Error,
        tracing::Level::WARN => Level::Warn,
        tracing::Level::INFO => Level::Info,
        tracing::Level::DEBUG | tracing::Level::TRACE => Level::Debug,
    }
}

/// Filters, formats and writes log records.
pub struct Logger {
    level: Level,
    format: Format,
    sink: Sink,
    sampler: Sampler,
    retries: Retries,
}

static CONFIGURED: OnceLock<Logger> = OnceLock::new();
static BOOTSTRAP: OnceLock<Logger> = OnceLock::new();
static EXPLAINED: OnceLock<FailuresExplained> = OnceLock::new();

/// From now on, thins out the warnings about failed requests while one of these conditions explains them.
pub fn consult(conditions: &Conditions) {
    EXPLAINED.get_or_init(|| conditions.failures_explained());
}

/// Adds the count of dropped lines to a member's metrics.
pub fn export_metrics(metrics: &Metrics) {
    // This fails only if the counter is already registered.
    metrics.registry.register(Box::new(queue::DROPPED_LINES.clone())).ok();
}

/// Waits a limited time until all lines are written. Call it before the process ends or replaces its program.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIME_MAX;
    [&CONFIGURED, &BOOTSTRAP]
        .into_iter()
        .filter_map(OnceLock::get)
        .for_each(|logger| logger.sink.flush(deadline));
}

/// Returns the active logger. Before [`configure`], it writes JSON to stderr at level `info`.
pub fn current() -> &'static Logger {
    CONFIGURED.get().unwrap_or_else(|| {
        BOOTSTRAP.get_or_init(|| Logger {
            level: Level::Info,
            format: Format::Json,
            sink: if cfg!(test) { Sink::nowhere() } else { Sink::stderr() },
            sampler: Sampler::default(),
            retries: Retries::default(),
        })
    })
}

/// Applies the logging settings and installs the `tracing` subscriber. Call it once.
pub fn configure(options: LogOptions) -> Result<(), String> {
    let LogOptions { level, format, outputs, rotation } = options;
    let sink = Sink::open(&outputs, rotation)?;
    let logger = Logger { level, format, sink, sampler: Sampler::default(), retries: Retries::default() };
    if CONFIGURED.set(logger).is_ok() {
        // This fails only if a subscriber is already installed.
        let _already_set = tracing::subscriber::set_global_default(Bridge { level });
    }
    Ok(())
}

/// Logs a record of the crate `settings`.
pub fn note(Note { level, caller, message, fields }: Note) {
    let caller = Caller { file: caller.file(), line: caller.line() };
    current().write(&Record { level, logger: None, caller, message: &message, fields: &fields });
}

impl Logger {
    pub fn write(&self, record: &Record<'_>) {
        if record.level < self.level
            || !self.retries.admits(
                record,
                EXPLAINED.get().is_some_and(FailuresExplained::get),
                Instant::now(),
            )
            || !self.sampler.admits(record)
        {
            return;
        }
        self.sink.write(record, &line::encode(record, self.format));
    }
}

/// Logs at level `fatal` and ends the process with exit code 1.
#[track_caller]
pub fn fatal(advice: Advice, fields: &[(&str, Value)]) -> ! {
    let location = std::panic::Location::caller();
    write_fatal(Caller { file: location.file(), line: location.line() }, advice, fields);
    std::process::exit(1);
}

/// Calls [`fatal`] with the advice for the text of `error`, or else with the help `otherwise`.
#[track_caller]
pub fn fatal_error(title: &'static str, error: &str, otherwise: &str) -> ! {
    fatal(advice::for_text(title, error, otherwise), &[("error", error.into())])
}

fn write_fatal(caller: Caller<'_>, Advice { title, help }: Advice, fields: &[(&str, Value)]) {
    let mut fields: Vec<(String, Value)> =
        fields.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    fields.push(("help".to_owned(), help.into()));
    current().write(&Record { level: Level::Fatal, logger: None, caller, message: title, fields: &fields });
    flush();
}

/// Installs a hook that logs a panic with its stack, then a fatal line with advice, and exits with code 2, like a Go panic.
pub fn install_panic_hook() {
    std::panic::set_hook(Box::new(|panic| {
        let message = match (panic.payload().downcast_ref::<&str>(), panic.payload().downcast_ref::<String>())
        {
            (Some(text), _) => (*text).to_owned(),
            (None, Some(text)) => text.clone(),
            (None, None) => "panic".to_owned(),
        };
        let caller = match panic.location() {
            Some(location) => Caller { file: location.file(), line: location.line() },
            None => Caller { file: "unknown", line: 0 },
        };
        let thread = std::thread::current().name().unwrap_or("unnamed").to_owned();
        let stack = std::backtrace::Backtrace::force_capture().to_string();
        let fields = [("thread".to_owned(), thread.into()), ("stacktrace".to_owned(), stack.into())];
        let record = Record { level: Level::Panic, logger: None, caller, message: &message, fields: &fields };
        current().write(&record);
        let advice = advice::for_text("stopped by a panic", &message, advice::REPORT_BUG);
        write_fatal(caller, advice, &[("error", message.as_str().into())]);
        std::process::exit(2);
    }));
}

/// Logs a record: `log!(level, "message", "key" => value, …)`. Unlike `tracing`, it accepts hyphenated keys
/// and list values, and works before logging is configured.
#[macro_export]
macro_rules! log {
    ($level:expr, $message:expr $(, $key:expr => $value:expr)* $(,)?) => {
        $crate::logging::current().write(&$crate::logging::line::Record {
            level: $level,
            logger: None,
            caller: $crate::logging::line::Caller { file: file!(), line: line!() },
            message: $message,
            fields: &[$(($key.to_owned(), ::serde_json::json!($value))),*],
        })
    };
}

/// Turns `tracing` events into records. Spans are not used.
struct Bridge {
    level: Level,
}

/// Third-party crates. Only their warnings and errors are useful to an operator.
const FOREIGN: [&str; 9] =
    ["h2", "hyper", "hyper_util", "tower", "tonic", "rustls", "tokio", "tokio_util", "mio"];

impl Bridge {
    fn wants(&self, metadata: &tracing::Metadata<'_>) -> bool {
        // `tracing::enabled!` passes metadata that is neither an event nor a span.
        if metadata.is_span() || *metadata.level() == tracing::Level::TRACE {
            return false;
        }
        let level = level_of(*metadata.level());
        let crate_name = metadata.target().split("::").next().unwrap_or_default();
        let lowest = if FOREIGN.contains(&crate_name) { Level::Warn } else { Level::Debug };
        level >= self.level && level >= lowest
    }
}

impl tracing::Subscriber for Bridge {
    fn register_callsite(&self, metadata: &'static tracing::Metadata<'static>) -> Interest {
        if self.wants(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        self.wants(metadata)
    }

    fn max_level_hint(&self) -> Option<tracing::metadata::LevelFilter> {
        Some(match self.level {
            Level::Debug => tracing::metadata::LevelFilter::DEBUG,
            Level::Info => tracing::metadata::LevelFilter::INFO,
            Level::Warn => tracing::metadata::LevelFilter::WARN,
            Level::Error => tracing::metadata::LevelFilter::ERROR,
            Level::Dpanic | Level::Panic | Level::Fatal => tracing::metadata::LevelFilter::OFF,
        })
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        let metadata = event.metadata();
        let mut fields = Fields::default();
        event.record(&mut fields);
        let caller =
            Caller { file: metadata.file().unwrap_or("unknown"), line: metadata.line().unwrap_or_default() };
        current().write(&Record {
            level: level_of(*metadata.level()),
            logger: fields.logger.as_deref(),
            caller,
            message: &fields.message,
            fields: &fields.others,
        });
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

#[derive(Default)]
struct Fields {
    message: String,
    /// The name of the sub-logger, from the field `logger`.
    logger: Option<String>,
    others: Vec<(String, Value)>,
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(text)) => self.message = text,
            ("logger", Value::String(text)) => self.logger = Some(text),
            // `tracing` needs field names at compile time, so other fields arrive as a JSON list of pairs.
            ("more_fields", Value::String(pairs)) => {
                self.others.extend(serde_json::from_str::<Vec<(String, Value)>>(&pairs).unwrap_or_default());
            }
            (name, Value::String(text)) => {
                let text = system_error::without_numbers(&text);
                self.others.push((name.replace('_', "-"), text.into()));
            }
            (name, value) => self.others.push((name.replace('_', "-"), value)),
        }
    }
}

impl Visit for Fields {
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.add(field, value.to_string().into());
    }

    /// Records a `Debug` value as a string, or as a JSON array if it is a list of strings.
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        let is_list = text == "[]" || text.starts_with("[\"");
        let list = if is_list { serde_json::from_str::<Vec<String>>(&text).ok() } else { None };
        self.add(field, list.map_or(Value::String(text), Value::from));
    }
}
