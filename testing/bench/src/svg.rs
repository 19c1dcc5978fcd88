//! The elements and colours that the pictures share.

/// The name and the colour of each server.
pub const SIDES: [(&str, &str); 2] = [("Go's etcd", "#d55e00"), ("Kelson", "#0072b2")];
pub const INK: &str = "#333";

/// Returns a picture of `elements` on a white background.
pub fn document(width: u32, height: u32, elements: &[String]) -> String {
    let head = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="13">"#
    );
    format!(
        "{head}\n<rect width=\"{width}\" height=\"{height}\" fill=\"white\"/>\n{}\n</svg>\n",
        elements.join("\n")
    )
}

pub fn line(points: &[(f64, f64)], colour: &str, width: u8) -> String {
    let points = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect::<Vec<_>>().join(" ");
    format!(r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="{width}"/>"#)
}

pub fn text((x, y): (f64, f64), anchor: &str, colour: &str, words: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}" fill="{colour}">{words}</text>"#)
}
