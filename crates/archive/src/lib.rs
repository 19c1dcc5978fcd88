//! The files of backups: their names, formats and retention, and the restore from them.
