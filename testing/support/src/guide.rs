//! Reads the commands of a Markdown guide, so that tests run the text that users copy.

use std::cell::Cell;
use std::fs;
use std::path::Path;

use crate::failure::{During, Failure, Outcome, fail};

/// A paragraph that begins with these words exempts the next block under the same heading.
const NOT_TRIED: &str = "Not tried";

pub struct Guide {
    path: String,
    blocks: Vec<Block>,
}

/// A fenced code block.
struct Block {
    /// The nearest heading above the block, of any level.
    heading: String,
    language: String,
    line: usize,
    text: String,
    is_exempt: bool,
    is_taken: Cell<bool>,
}

impl Guide {
    /// Reads a guide. A relative `path` starts at the top of the source tree.
    pub fn read(path: impl AsRef<Path>) -> Outcome<Guide> {
        let name = path.as_ref().display().to_string();
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path));
        Ok(Guide::parse(&name, &text.during(&name)?))
    }

    fn parse(path: &str, text: &str) -> Guide {
        let (mut blocks, mut heading, mut is_exempt) = (Vec::new(), "", false);
        let mut lines = text.lines().zip(1..);
        while let Some((line, number)) = lines.next() {
            let content = line.trim_start();
            if let Some(language) = content.strip_prefix("```") {
                let indent = &line[..line.len() - content.len()];
                let body = lines.by_ref().map(|(line, _)| line).take_while(|line| line.trim() != "```");
                blocks.push(Block {
                    heading: heading.to_owned(),
                    language: language.to_owned(),
                    line: number,
                    text: body.flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]).collect(),
                    is_exempt: std::mem::take(&mut is_exempt),
                    is_taken: Cell::new(false),
                });
            } else if line.starts_with('#') {
                (heading, is_exempt) = (line.trim_start_matches('#').trim(), false);
            } else if content.trim_start_matches(['*', '>', ' ']).starts_with(NOT_TRIED) {
                is_exempt = true;
            }
        }
        Guide { path: path.to_owned(), blocks }
    }

    /// Returns the `sh` blocks directly under `heading`, and counts them as run. Fails if there is none.
    pub fn commands(&self, heading: &str) -> Outcome<Vec<String>> {
        self.blocks(heading, "sh")
    }

    /// Returns the same blocks as `commands`, but fails unless there are exactly `N`. Use it to run blocks
    /// one by one, so that a block added to the guide cannot be missed.
    pub fn steps<const N: usize>(&self, heading: &str) -> Outcome<[String; N]> {
        self.commands(heading)?.try_into().map_err(|found: Vec<String>| {
            Failure(format!(
                "{}: {heading:?} has {} sh blocks, but the test runs {N}",
                self.path,
                found.len()
            ))
        })
    }

    /// Returns the blocks of `language` directly under `heading`, except those marked as not tried.
    pub fn blocks(&self, heading: &str, language: &str) -> Outcome<Vec<String>> {
        let mut texts = Vec::new();
        for block in self.tried(language).filter(|block| block.heading == heading) {
            block.is_taken.set(true);
            texts.push(block.text.clone());
        }
        match texts.is_empty() {
            true => fail(format!("{}: no {language} block under the heading {heading:?}", self.path)),
            false => Ok(texts),
        }
    }

    /// Fails if an `sh` block was neither handed to the test nor marked as not tried.
    pub fn finish(&self) -> Outcome {
        match self.tried("sh").find(|block| !block.is_taken.get()) {
            Some(block) => fail(format!(
                "{}:{}: no test runs this block; run it, or begin the paragraph above it with {NOT_TRIED:?}",
                self.path, block.line
            )),
            None => Ok(()),
        }
    }

    fn tried(&self, language: &str) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| block.language == language && !block.is_exempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_lose_their_list_indent_and_keep_their_comments() {
        let guide = Guide::parse("g", "# A\n1. Run:\n   ```sh\n   # B\n     x\n   ```\n```yaml\ny\n```\n");
        assert_eq!(guide.steps("A").unwrap(), ["# B\n  x\n"]);
        assert_eq!(guide.blocks("A", "yaml").unwrap(), ["y\n"]);
        assert!(guide.commands("B").is_err());
        assert!(guide.steps::<2>("A").is_err());
    }

    #[test]
    fn a_mark_exempts_only_the_next_block_under_its_heading() {
        let text = "# A\n**Not tried:**\n```sh\na\n```\n```sh\nb\n```\nNot tried.\n## B\n```sh\nc\n```\n";
        let guide = Guide::parse("g", text);
        assert_eq!(guide.commands("A").unwrap(), ["b\n"]);
        assert!(guide.finish().unwrap_err().0.starts_with("g:11: "));
        assert_eq!(guide.commands("B").unwrap(), ["c\n"]);
        guide.finish().unwrap();
    }
}
