//! Sizes in Kelson's own messages, which all use binary units. Fields that etcd logs too keep etcd's decimal form,
//! [`golang::number::human_bytes`].

/// Formats a size with one decimal: `0.5 KiB`, `1000.0 MiB`, `8.1 GiB`.
pub fn size(bytes: u64) -> String {
    let (unit_bytes, name) = unit(bytes);
    format!("{:.1} {name}", bytes as f64 / unit_bytes)
}

/// Returns the size and name of the binary unit that suits `bytes`.
pub fn unit(bytes: u64) -> (f64, &'static str) {
    let power = (bytes.max(1).ilog2() / 10).clamp(1, 3);
    (f64::from(1024_u32.pow(power)), ["KiB", "MiB", "GiB"][power as usize - 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_binary_units() {
        let sizes = [0, 512, 1 << 20, 1000 << 20, 2 << 30, 2 << 40].map(size);
        assert_eq!(sizes, ["0.0 KiB", "0.5 KiB", "1.0 MiB", "1000.0 MiB", "2.0 GiB", "2048.0 GiB"]);
    }
}
