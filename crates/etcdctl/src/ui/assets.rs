//! The files of the page, embedded in the program.

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("page/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = files![
    "api.js",
    "chart.js",
    "diff.js",
    "dom.js",
    "findings.js",
    "format.js",
    "icon.svg",
    "index.html",
    "key.js",
    "keys.js",
    "list.js",
    "main.js",
    "members.js",
    "object.js",
    "overview.js",
    "route.js",
    "space.js",
    "style.css",
    "table.js",
    "usage.js",
    "watch.js",
    "writes.js",
];

/// Returns the content type and the text of a file.
pub fn find(name: &str) -> Option<(&'static str, &'static str)> {
    let (name, text) = FILES.iter().find(|(known, _)| *known == name)?;
    let content_type = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    Some((content_type, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_imported_module_is_embedded() {
        let imports =
            FILES.iter().flat_map(|(_, text)| text.lines().filter(|line| line.starts_with("import ")));
        let names: Vec<_> =
            imports.filter_map(|line| line.split_once("\"./")?.1.strip_suffix("\";")).collect();
        assert!(names.len() > 10);
        assert_eq!(names.into_iter().find(|name| find(name).is_none()), None);
    }
}
