//! Writes the saved results into the documents that quote them.
//!
//! A page is ordinary Markdown. Only the text between a line `<!-- bench: TABLE -->` and the next line
//! `<!-- end -->` is generated; [`table`] lists the tables.

use std::fs;
use std::path::PathBuf;

use support::failure::{During, Outcome, fail};

use crate::overload::{PICTURED_ROW, picture};
use crate::results::{Record, Results};
use crate::{headlines, nodes, report, sick, source_root, targets};

/// The page that shows every row.
const FULL_PAGE: &str = "testing/bench/README.md";
const PAGES: [&str; 5] =
    ["README.md", "docs/performance.md", "docs/sick-machine.md", "docs/top.md", FULL_PAGE];

const END_MARK: &str = "<!-- end -->";

/// Returns the path and the up-to-date text of each page and chart.
pub fn render(results: &Results) -> Outcome<Vec<(PathBuf, String)>> {
    let mut files = Vec::new();
    for page in PAGES {
        let path = source_root().join(page);
        let text = fs::read_to_string(&path).during(page)?;
        files.push((path, refresh(&text, results).during(page)?));
    }
    if let Some(record) = results.row(PICTURED_ROW) {
        files.push((source_root().join("docs").join(picture::FILE), picture::draw(record)));
    }
    if let Some(record) = results.row(sick::ROW) {
        files.push((source_root().join("docs").join(sick::picture::FILE), sick::picture::draw(record)));
    }
    let chart = nodes::picture::draw(results);
    files.extend(chart.map(|chart| (source_root().join("docs").join(nodes::picture::FILE), chart)));
    Ok(files)
}

/// Returns `page` with new text in each generated block.
fn refresh(page: &str, results: &Results) -> Outcome<String> {
    let mut text = String::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        text += &format!("{line}\n");
        let Some(words) = start_mark(line) else { continue };
        if lines.find(|line| *line == END_MARK || start_mark(line).is_some()) != Some(END_MARK) {
            return fail(format!("{line} has no {END_MARK}"));
        }
        text += &format!("{}{END_MARK}\n", table(&words, results)?);
    }
    Ok(text)
}

/// Returns the words that name a block's table, or `None` if the line starts no block.
fn start_mark(line: &str) -> Option<Vec<&str>> {
    Some(line.strip_prefix("<!-- bench: ")?.strip_suffix(" -->")?.split(' ').collect())
}

fn table(words: &[&str], results: &Results) -> Outcome<String> {
    let of_row = |row: &str, table: fn(&Record) -> String| {
        results.row(row).map_or_else(|| format!("`{row}` is not measured.\n"), table)
    };
    Ok(match words {
        ["readme"] => headlines::for_readme(results),
        ["headlines"] => headlines::all(results),
        ["targets"] => targets::table(results),
        ["commands"] => report::commands(results),
        ["loads", rows @ ..] => report::loads(results, rows),
        ["figures", row] => of_row(row, |record| report::figures(record, "etcd")),
        ["cases", sick::ROW] => of_row(sick::ROW, sick::tables::figures),
        ["goals", sick::ROW] => of_row(sick::ROW, |record| sick::tables::goals(record, "etcd")),
        _ => return fail(format!("unknown table {:?}", words.join(" "))),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::plan::select_rows;
    use crate::results::RATE;

    fn example() -> Results {
        Results(vec![Record::example("get/tls", RATE, &[&[100.0, 200.0]])])
    }

    fn full_page() -> String {
        fs::read_to_string(source_root().join(FULL_PAGE)).unwrap()
    }

    #[test]
    fn the_pages_and_the_chart_match_the_saved_results() {
        for (path, text) in render(&Results::read(&crate::results_file()).unwrap()).unwrap() {
            let is_current = fs::read_to_string(&path).unwrap() == text;
            assert!(is_current, "{} is stale: run `cargo xtask bench --check`", path.display());
        }
    }

    #[test]
    fn only_the_text_between_the_marks_is_replaced() {
        let page = |block| format!("before\n<!-- bench: figures put1 -->\n{block}\n<!-- end -->\nafter\n");
        assert_eq!(refresh(&page("old"), &example()).unwrap(), page("`put1` is not measured."));
    }

    #[test]
    fn a_block_without_an_end_or_with_an_unknown_table_is_an_error() {
        for page in [
            "<!-- bench: targets -->\nprose\n",
            "<!-- bench: targets -->\nprose\n<!-- bench: commands -->\n<!-- end -->\n",
            "<!-- bench: target -->\n<!-- end -->\n",
        ] {
            assert!(refresh(page, &example()).is_err(), "{page}");
        }
    }

    #[test]
    fn the_full_page_shows_misses_and_gaps() {
        let page = refresh(&full_page(), &example()).unwrap();
        assert!(page.contains("| `get/tls` | per s | ≥ 5.50 × etcd | 2 | **missed** |"), "{page}");
        assert!(page.contains("| `get/tls` | one run | 100 / 200 / **2** |"), "{page}");
        assert!(page.contains("| `get` | not measured |"), "{page}");
    }

    #[test]
    fn the_full_page_names_exactly_the_rows_that_exist() {
        let page = full_page();
        let named = page.lines().filter_map(start_mark).flat_map(|words| words.into_iter().skip(1));
        let named: BTreeSet<_> = named.map(crate::results::row_name).collect();
        assert_eq!(
            named,
            [1, 3].into_iter().flat_map(|members| select_rows(Some("all"), members).unwrap()).collect()
        );
    }
}
