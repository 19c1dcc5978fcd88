//! Damages the directories of a simulated lone member in memory.

mod archived;
mod at_start;
mod histories;
mod interruption;
mod member;
mod random;
mod recovery;
