//! Shows what fills a store and who writes it, for `etcdctl top` and `etcdutl top`.
//!
//! A [`Reading`] holds the figures, and says where they come from. A [`View`] selects rows of it, which become a
//! [`Table`]. [`Options`] prints one table as text or JSON, and [`show`] runs the live screen.
//!
//! Keys, names and error messages are other people's text. All output passes them through [`escape`] or
//! [`escape_message`].

mod columns;
mod figures;
mod options;
mod print;
mod reading;
mod screen;
mod table;
mod text;
mod view;

pub use figures::size;
pub use options::{Options, flags};
pub use reading::{Origin, Reading};
pub use screen::show;
pub use table::{Row, Sort, Table};
pub use text::{escape, escape_message};
pub use view::{By, Scope, View};

#[cfg(test)]
mod tests;
