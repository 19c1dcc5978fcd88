//! The fatal log line for a page of the database file that cannot be read.

use disk::RealDisk;
use server::Config;

use crate::advice::{self, Advice};
use crate::logging;

/// Makes an unreadable page end the process with a log line, and with a mark that makes the next start look for the
/// damage first. The logger never reads the mapped file, so the signal handler may use it.
pub fn log_as_fatal(config: &Config) {
    let repair = advice::replace_or_restore(&advice::replacement(config, None));
    let config = config.clone();
    disk::on_unreadable_page(move |page| {
        // The disk may refuse the mark too. The next start then ends in this handler again.
        config.mark_unreadable_page(&RealDisk, page.offset).ok();
        let fields = [
            ("error", page.to_string().into()),
            ("path", page.path.to_string_lossy().into()),
            ("page", page.page.into()),
            ("offset", page.offset.into()),
        ];
        let help = format!("{}. Then start again. If it stops again, {repair}", page.advice());
        logging::fatal(Advice::new("failed to read a page of the database file", help), &fields)
    });
}
