//! Checks the Markdown files: relative links and anchors resolve, and example commands parse.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Parser;
use regent_cli::args::Cli;

/// Every Markdown file at the top level, in `docs/` and in `examples/`, with its text.
fn pages() -> io::Result<Vec<(PathBuf, String)>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut directories = vec![root.to_owned(), root.join("docs"), root.join("examples")];
    let mut pages = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            if path.is_dir() && directory != root {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                let text = fs::read_to_string(&path)?;
                pages.push((path, text));
            }
        }
    }
    Ok(pages)
}

/// The lines of fenced code blocks in `language`, or with `None` the lines outside all code blocks.
fn lines_in<'a>(text: &'a str, language: Option<&str>) -> Vec<&'a str> {
    let mut block = None;
    let mut lines = Vec::new();
    for line in text.lines() {
        match line.trim_start().strip_prefix("```") {
            Some(opened) if block.is_none() => block = Some(opened),
            Some(_) => block = None,
            None if block == language => lines.push(line),
            None => {}
        }
    }
    lines
}

/// The targets of inline links and images, other than URLs.
fn relative_links(text: &str) -> Vec<String> {
    let prose = lines_in(text, None).join("\n");
    let without_code: String = prose.split('`').step_by(2).collect();
    without_code
        .split("](")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(')')?.0.to_owned()))
        .filter(|target| !target.contains("://"))
        .collect()
}

/// The anchors that GitHub gives the headings. A repeated heading gets `-1`, `-2` and so on.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in lines_in(text, None) {
        if !line.starts_with('#') {
            continue;
        }
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let mut slug = title.replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        _ => page.with_file_name(file),
    };
    match anchor {
        "" => target.exists(),
        _ => fs::read_to_string(target).is_ok_and(|text| anchors(&text).contains(anchor)),
    }
}

/// The `regent` commands in a page's `sh` blocks, without `sudo`, comments and redirections.
fn regent_commands(text: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for line in lines_in(text, Some("sh")) {
        // A line with broken quoting is split at spaces instead, so that it is still checked.
        let words = shlex::split(line)
            .unwrap_or_else(|| line.split_whitespace().map(str::to_owned).collect());
        for command in words.split(|word| ["&&", "||", "|", ">"].contains(&word.as_str())) {
            let command = match command {
                [sudo, rest @ ..] if sudo == "sudo" => rest,
                _ => command,
            };
            if command.first().is_some_and(|program| program == "regent") {
                commands.push(command.to_vec());
            }
        }
    }
    commands
}

#[test]
fn relative_links_and_anchors_resolve() {
    let mut checked = 0;
    let mut broken = Vec::new();
    for (page, text) in pages().unwrap() {
        for link in relative_links(&text) {
            checked += 1;
            if !resolves(&page, &link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    assert!(checked > 100, "found only {checked} links");
}

#[test]
fn only_the_contributors_pages_link_to_the_source() {
    for (page, text) in pages().unwrap() {
        let is_in = |name| page.iter().any(|part| part == name);
        if !["adr", "contributing", "design.md"].into_iter().any(is_in) {
            let mut links = relative_links(&text);
            links.retain(|link| link.trim_start_matches("../").starts_with("src/"));
            assert!(links.is_empty(), "{}: {links:?}", page.display());
        }
    }
}

#[test]
fn example_commands_parse() {
    let mut checked = 0;
    let mut refused = Vec::new();
    for (page, text) in pages().unwrap() {
        for command in regent_commands(&text) {
            checked += 1;
            if let Err(error) = Cli::try_parse_from(&command) {
                let command = command.join(" ");
                refused.push(format!("{}: {command}\n{error}", page.display()));
            }
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    assert!(checked > 50, "found only {checked} commands");
}

/// regent refuses `sudo` for a cluster that was created without it. Only a twin always needs root.
#[test]
fn runbooks_work_without_sudo() {
    let mut runbooks = pages().unwrap();
    runbooks.retain(|(page, _)| page.parent().unwrap().ends_with("runbooks"));
    assert!(!runbooks.is_empty());
    for (page, text) in runbooks {
        let text = text.replace("sudo regent rehearse", "");
        assert!(!text.contains("sudo regent"), "{}", page.display());
        assert!(text.contains("`sudo -s`"), "{}", page.display());
    }
}

#[test]
fn missing_files_and_anchors_do_not_resolve() {
    let directory = tempfile::tempdir().unwrap();
    let page = directory.path().join("page.md");
    let text = "\
# What `up` does
## Twice
## Twice
[a](#what-up-does) [b](page.md#twice-1) [c](page.md) [d](https://example.org/gone.md)
![e](gone.svg) [`f`](#twice-2) [g](#comment) `[h](in-code.md)`
```sh
# comment
[i](in-a-block.md)
```
";
    fs::write(&page, text).unwrap();
    let mut links = relative_links(text);
    assert_eq!(links.len(), 6);
    links.retain(|link| !resolves(&page, link));
    assert_eq!(links, ["gone.svg", "#twice-2", "#comment"]);
}

#[test]
fn commands_are_found_in_shell_blocks() {
    let text = "\
regent in prose
  ```sh
  sudo regent lock && regent verify --during 'regent up' > log    # regent comment
  just test
  ```
";
    let expected = [
        vec!["regent", "lock"],
        vec!["regent", "verify", "--during", "regent up"],
    ];
    assert_eq!(regent_commands(text), expected);
}
