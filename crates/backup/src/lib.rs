//! A member's backups: scheduled snapshots, the continuous archive, and its nightly proof.
