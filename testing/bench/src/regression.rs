//! Finds the figures in which a build is slower than an older Kelson.

use crate::results::{CALL_CPU, CPU, RATE, Record, Sample, median};

const TOLERANCE: f64 = 0.05;

/// Describes each rate, CPU time and duration that lost more than the tolerance, in the median over the runs.
/// Latency quantiles and memory vary too much for that tolerance.
pub fn losses(record: &Record) -> Vec<String> {
    let describe = |name: &str| {
        let ratio = median(record.samples(name).iter().filter_map(Sample::ratio))?;
        let loss = match name {
            _ if name.ends_with(RATE) => 1.0 - ratio,
            _ if name == CPU || name == CALL_CPU || name.ends_with(", s") => ratio - 1.0,
            _ => return None,
        };
        (loss > TOLERANCE).then(|| format!("{}: {name}: lost {:.1} %", record.row, loss * 100.0))
    };
    record.figure_names().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::COLD_START;

    #[test]
    fn lower_rates_and_longer_times_are_losses() {
        for (figure, tolerated, lost) in [(RATE, 96.0, 94.0), (CPU, 104.0, 106.0), (COLD_START, 50.0, 106.0)]
        {
            let with_median =
                |ours| losses(&Record::example("get", figure, &[&[1.0, 9.0], &[9.0, 1.0], &[100.0, ours]]));
            assert!(with_median(tolerated).is_empty());
            assert_eq!(with_median(lost), [format!("get: {figure}: lost 6.0 %")]);
        }
    }
}
