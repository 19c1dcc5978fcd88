//! Sends thousands of generated requests and compares every response.

use std::time::Duration;

use support::failure::Outcome;

use crate::generate::Generator;
use crate::options::Options;
use crate::pair::Pair;
use crate::rpc::Rpc;

/// The number of requests between two comparisons of the stores' hashes.
const CHECKPOINT: usize = 500;
/// The time that both servers get to finish background compaction.
const QUIET: Duration = Duration::from_secs(10);

pub async fn run(options: &Options) -> Outcome {
    let mut pair = Pair::start(options, &[]).await?;
    let mut generator = Generator::new(options.seed);
    let mut next_checkpoint = CHECKPOINT;
    while pair.asked < options.requests && pair.differences.len() < 200 {
        for rpc in generator.next() {
            let answer = pair.compare(&rpc).await?;
            if let Some(revision) = Rpc::revision(&answer) {
                generator.revision = generator.revision.max(revision);
            }
        }
        if pair.asked >= next_checkpoint {
            next_checkpoint += CHECKPOINT;
            checkpoint(&mut pair, &generator).await?;
        }
    }
    checkpoint(&mut pair, &generator).await?;
    whole_hash(&mut pair).await?;
    pair.verdict("requests")
}

async fn checkpoint(pair: &mut Pair, generator: &Generator) -> Outcome {
    pair.compare(&Rpc::status()).await?;
    pair.compare(&Rpc::hash_kv(0)).await?;
    let span = generator.revision - generator.compacted;
    for step in 0..10 {
        pair.compare(&Rpc::hash_kv(generator.compacted + span * step / 10)).await?;
    }
    Ok(())
}

/// Compares the hash over all buckets, retrying while compaction may still be running.
async fn whole_hash(pair: &mut Pair) -> Outcome {
    let rpc = Rpc::hash();
    let deadline = std::time::Instant::now() + QUIET;
    loop {
        let (theirs, ours) = (rpc.send(&pair.theirs).await?, rpc.send(&pair.ours).await?);
        let Some(difference) = rpc.difference(&theirs, &ours) else { return Ok(()) };
        if std::time::Instant::now() > deadline {
            pair.note(difference);
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
