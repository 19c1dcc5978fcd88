//! The watch history stage: lets slow watchers catch up.
//!
//! A watcher that has fallen out of the watch ring, or starts at an old revision, gets its events from the
//! store. This stage does those reads, so that they delay neither the apply stage nor the runtime.

use std::sync::Arc;

use crossbeam_channel::Receiver;

use crate::error::Error;
use crate::state::inlet::Flow;
use crate::state::inputs::WatchHistoryInput;
use crate::state::shared::{Local, Shared, Store};

/// Reads past events from the store for lagging watchers.
pub struct WatchHistoryStage {
    local: Arc<Local>,
    store: Arc<Store>,
    inputs: Receiver<WatchHistoryInput>,
}

impl WatchHistoryStage {
    pub fn new(shared: &Shared, inputs: Receiver<WatchHistoryInput>) -> WatchHistoryStage {
        WatchHistoryStage { local: shared.local.clone(), store: shared.store.clone(), inputs }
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
            let view = self.store.views.load();
            match self.store.hub.catch_up(&*view) {
                Ok(true) => {}
                Ok(false) => return Flow::Continue,
                // The hub has canceled the watchers that need a damaged page, and the others go on.
                Err(error) => {
                    if self.local.read_error(error) == Error::Corrupt {
                        return Flow::Stop;
                    }
                }
            }
        }
    }
}
