//! The watch history stage: lets slow watchers catch up.
//!
//! A watcher that has fallen out of the ring of recent events, or starts at an old revision, gets its events
//! from the store. This stage does those reads, so that they delay neither the apply stage nor the runtime.

use std::sync::Arc;

use crossbeam_channel::Receiver;

use crate::state::failure::FailureKind;
use crate::state::inputs::WatchHistoryInput;
use crate::state::shared::{Flow, Shared};

/// Reads past events from the store for lagging watchers.
pub struct WatchHistoryStage {
    shared: Arc<Shared>,
    inputs: Receiver<WatchHistoryInput>,
}

impl WatchHistoryStage {
    pub fn new(shared: Arc<Shared>, inputs: Receiver<WatchHistoryInput>) -> WatchHistoryStage {
        WatchHistoryStage { shared, inputs }
    }

    pub fn run(mut self) {
        while let Ok(WatchHistoryInput::CatchUp) = self.inputs.recv() {
            if self.catch_up() == Flow::Stop {
                return;
            }
        }
    }

    pub fn turn(&mut self) -> Flow {
        match self.inputs.try_recv() {
            Ok(WatchHistoryInput::CatchUp) => self.catch_up(),
            Ok(WatchHistoryInput::Stop) => Flow::Stop,
            Err(_) => Flow::Continue,
        }
    }

    fn catch_up(&mut self) -> Flow {
        loop {
            let view = self.shared.views.load();
            match self.shared.hub.catch_up(&*view) {
                Ok(true) => {}
                Ok(false) => return Flow::Continue,
                Err(error) => {
                    self.shared.fail(FailureKind::Database, format!("read history for watchers: {error}"));
                    return Flow::Stop;
                }
            }
        }
    }
}
