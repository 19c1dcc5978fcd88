//! Damages the directories of a simulated lone member in memory.

mod at_start;
mod interruption;
mod member;
mod recovery;
