//! Checks that the documents match the repository.

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect("a file of the repository")
}

#[test]
fn both_readmes_show_the_counter_exactly() {
    let counter = read("library/examples/counter.rs");
    for readme in ["README.md", "README.zh-CN.md"] {
        let shown = read(readme);
        assert!(
            shown.contains(&format!("```rust\n{counter}```")),
            "{readme} shows another program"
        );
    }
}

/// Returns the paths of the READMEs, of `llms.txt` and of the pages in `docs/`, relative to the root.
fn pages() -> Vec<String> {
    let mut pages = ["README.md", "README.zh-CN.md", "llms.txt"]
        .map(str::to_owned)
        .to_vec();
    for folder in ["docs", "docs/guide"] {
        let files = fs::read_dir(root().join(folder)).expect("a folder of pages");
        let names = files.map(|page| page.expect("it can be read").file_name());
        let paths = names.map(|name| format!("{folder}/{}", name.to_string_lossy()));
        pages.extend(paths.filter(|path| path.ends_with(".md")));
    }
    pages
}

/// The book lists each page once.
#[test]
fn the_book_has_all_pages() {
    let summary = read("docs/SUMMARY.md");
    for path in pages() {
        let Some(page) = path.strip_prefix("docs/").filter(|it| *it != "SUMMARY.md") else {
            continue;
        };
        let count = summary.matches(&format!("]({page})")).count();
        assert_eq!(count, 1, "docs/SUMMARY.md lists {page} {count} times");
    }
}

fn without_indentation(code: &str) -> String {
    let lines: Vec<&str> = code.trim_end().lines().map(str::trim).collect();
    format!("\n{}\n", lines.join("\n"))
}

#[test]
fn all_code_on_the_pages_is_of_an_example() {
    let mut count = 0;
    for (language, end) in [("rust", ".rs"), ("python", ".py"), ("go", ".go")] {
        let mut examples = String::new();
        for folder in ["library/examples", "server/compat/uses"] {
            sources(&root().join(folder), end, &mut examples);
        }
        let examples = without_indentation(&examples);
        for path in pages() {
            for block in read(&path).split(&format!("```{language}\n")).skip(1) {
                let code = block.split("```").next().unwrap_or_default();
                let is_run = examples.contains(&without_indentation(code));
                assert!(is_run, "{path} shows what is in no example: {code}");
                count += 1;
            }
        }
    }
    assert!(count > 30, "only {count} blocks were found");
}

#[test]
fn links_on_the_pages_lead_somewhere() {
    for path in pages() {
        let page = read(&path);
        let links = page.split("](").skip(1);
        let links = links.filter_map(|link| link.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => root().join(&path),
                file => root().join(&path).with_file_name("").join(file),
            };
            assert!(target.exists(), "{path} links to {link}");
            let is_there = heading.is_empty() || has_heading(&target, heading);
            assert!(is_there, "{path} links to {link}");
        }
    }
}

/// Returns whether a page has the heading for `anchor`: lowercase, with dashes and without punctuation.
fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = fs::read_to_string(page).expect("it is a page");
    let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    let mut headings = headings.map(|line| line.trim_start_matches('#').trim().to_lowercase());
    headings.any(|heading| {
        let heading = heading.replace(' ', "-");
        let letters = heading
            .chars()
            .filter(|it| it.is_alphanumeric() || "-_".contains(*it));
        letters.collect::<String>() == anchor
    })
}

#[test]
fn the_page_of_the_wire_says_what_the_code_does() {
    let page = read("library/net/FORMAT.md");
    let sources = [
        "library/core/src/message.rs",
        "library/core/src/codec/lists.rs",
        "library/little-raft/src/client/request.rs",
    ];
    for path in sources {
        let code = read(path);
        let code = code
            .split("// These types are only in records.")
            .next()
            .expect("a first part");
        let structs = code.split("\ncodec_struct! {\n").skip(1);
        let enums = code.split("\ncodec_enum! {\n").skip(1);
        let layouts: Vec<&str> = structs.chain(enums).collect();
        assert!(!layouts.is_empty(), "{path}");
        for layout in layouts {
            let lines = layout.split("\n}\n").next().expect("it ends");
            assert!(page.contains(lines), "the page lacks {lines}");
        }
    }
}

#[test]
fn examples_stay_as_short_as_promised() {
    let code = |path| {
        let is_code = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with("//");
        read(path).lines().filter(is_code).count()
    };
    assert!(code("library/examples/counter.rs") < 40);
    assert!(code("library/examples/own_cluster.rs") < 80);
}

#[test]
fn dependencies_point_down() {
    let allowed = [
        ("library/core", &[][..]),
        ("library/wal", &["littleraft-core"]),
        ("library/net", &["littleraft-core"]),
        (
            "library/little-raft",
            &["littleraft-core", "littleraft-wal", "littleraft-net"],
        ),
        ("server/api", &[]),
        (
            "server/cli",
            &["littleraft-api", "littleraft-net", "littleraft-page"],
        ),
        ("server/page", &[]),
        (
            "server/server",
            &[
                "littleraft",
                "littleraft-api",
                "littleraft-cli",
                "littleraft-net",
                "littleraft-page",
                "littleraft-sim",
            ],
        ),
        (
            "testing/sim",
            &[
                "littleraft-core",
                "littleraft",
                "littleraft-wal",
                "littleraft-net",
                "littleraft-history",
            ],
        ),
    ];
    for (room, below) in allowed {
        let manifest = read(&format!("{room}/Cargo.toml"));
        let (_, dependencies) = manifest.split_once("[dependencies]").expect("dependencies");
        // Dependencies of tests are not restricted.
        let (dependencies, _) = dependencies.split_once("\n[").unwrap_or((dependencies, ""));
        let names = dependencies
            .lines()
            .filter_map(|line| line.split(['.', ' ', '=']).next());
        for name in names.filter(|name| name.starts_with("littleraft")) {
            assert!(below.contains(&name), "{room} must not depend on {name}");
        }
    }
}

/// Each list has the modules of a crate from the public interface down to the basics. Each module may import only later
/// ones.
#[test]
fn modules_import_only_what_is_below_them() {
    let library = [
        "witness",
        "builder",
        "typed",
        "testing",
        "client",
        "until_known",
        "replica",
        "runtime",
        "recovery",
        "record",
        "engine",
        "builtin",
        "status",
        "storage",
        "cluster",
        "state_machine",
        "own_session",
        "proposal",
        "session",
        "members",
        "identity",
        "error",
        "skip",
        "pending",
        "clock",
    ];
    let server = [
        "serve", "skip", "recover", "play", "api", "watch", "backup", "engine", "views", "metrics",
        "happened", "port", "work", "config", "status", "store", "data_dir", "command",
    ];
    for (room, order) in [
        ("library/little-raft", &library[..]),
        ("server/server", &server),
    ] {
        let source = root().join(room).join("src");
        for (at, name) in order.iter().enumerate() {
            let mut code =
                fs::read_to_string(source.join(format!("{name}.rs"))).unwrap_or_default();
            if source.join(name).is_dir() {
                sources(&source.join(name), ".rs", &mut code);
            }
            assert!(!code.is_empty(), "{room} has no {name}");
            // The documents may name anything.
            let is_code = |line: &&str| !line.trim_start().starts_with("//");
            let code: Vec<&str> = code.lines().filter(is_code).collect();
            let code = code.join("\n");
            let imports =
                |it: &str| [":", ";"].map(|end| code.contains(&format!("crate::{it}{end}")));
            let above = order[..at].iter().find(|it| imports(it).contains(&true));
            assert_eq!(above, None, "{name} imports what is above it");
        }
    }
}

/// Appends the text of all files below `folder` whose names end with `end`.
fn sources(folder: &Path, end: &str, text: &mut String) {
    for entry in fs::read_dir(folder).expect("a folder of the repository") {
        let path = entry.expect("it can be read").path();
        if path.ends_with("target") || path.ends_with("node_modules") {
            continue;
        } else if path.is_dir() {
            sources(&path, end, text);
        } else if path.to_string_lossy().ends_with(end) {
            *text += &fs::read_to_string(&path).expect("it is text");
        }
    }
}

/// Returns the Rust code of all crates and apps.
fn all_code() -> String {
    let mut code = String::new();
    for folder in [
        "library",
        "server",
        "testing",
        "apps/group",
        "apps/jobs",
        "apps/logs",
        "apps/sql",
    ] {
        sources(&root().join(folder), ".rs", &mut code);
    }
    code
}

/// Returns whether a scenario of the core or a function has this name.
fn is_test(name: &str, code: &str) -> bool {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/tests/scenarios");
    scripts.join(format!("{name}.txt")).exists() || code.contains(&format!("fn {name}("))
}

/// The last column of the tables names tests and scenarios of the core, and describes the checks of the simulator.
#[test]
fn what_is_named_as_proof_exists() {
    let code = all_code();
    let proof = read("docs/proof.md") + &read("docs/guarantees.md") + &read("SECURITY.md");
    let cells = proof
        .lines()
        .filter(|line| line.starts_with('|'))
        .filter_map(|line| line.trim_end_matches('|').rsplit('|').next());
    let names: Vec<&str> = cells
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect();
    assert!(names.len() > 150, "only {} names were found", names.len());
    for name in names {
        let is_known = is_test(name, &code) || code.contains(&format!("\"{name}\""));
        assert!(is_known, "the pages name {name:?}, and there is none");
    }
}

/// Each bug that was fixed before the first release lists in brackets the tests that fail without the fix. The checks
/// of the simulator follow after a semicolon.
#[test]
fn every_fixed_bug_has_its_test() {
    let code = all_code();
    let page = read("CHANGELOG.md");
    let (_, fixed) = page
        .split_once("### Fixed before the first release")
        .expect("the section");
    let fixed = fixed.split("\n#").next().unwrap_or_default();
    let bugs: Vec<&str> = fixed.split("\n- ").skip(1).collect();
    assert!(bugs.len() > 50, "only {} bugs were found", bugs.len());
    for bug in bugs {
        let brackets = bug.split("(`").skip(1);
        let brackets: Vec<&str> = brackets.filter_map(|it| it.split(')').next()).collect();
        assert!(!brackets.is_empty(), "no test is named: {bug}");
        for bracket in brackets {
            let (tests, checks) = bracket.split_once(';').unwrap_or((bracket, ""));
            for name in tests.split('`').step_by(2) {
                assert!(is_test(name, &code), "CHANGELOG.md names {name:?}");
            }
            for name in checks.split('`').skip(1).step_by(2) {
                let is_known = code.contains(&format!("\"{name}\""));
                assert!(is_known, "CHANGELOG.md names {name:?}");
            }
        }
    }
}

/// Each row of the table has a number, a danger, and tests named after that number, or it says that the feature does
/// not exist.
#[test]
fn every_pitfall_has_its_tests() {
    let code = all_code();
    let page = read("docs/pitfalls.md");
    for number in (1..=60).chain([65]) {
        let begin = format!("| P{number:02} |");
        let mut rows = page.lines().filter(|line| line.starts_with(&begin));
        let row = rows
            .next()
            .unwrap_or_else(|| panic!("P{number} is missing"));
        assert_eq!(rows.next(), None, "P{number} is there twice");
        let bears_it = row.contains(&format!("`p{number:02}_"));
        assert!(
            bears_it || row.contains("| not built"),
            "no test of P{number} bears its number"
        );
    }
    let rows = page.lines().filter(|line| line.starts_with('|'));
    for name in rows.flat_map(|row| row.split('`').skip(1).step_by(2)) {
        assert!(is_test(name, &code), "docs/pitfalls.md names {name:?}");
    }
}

/// Each scenario and function with a pitfall's number must be in the row of that pitfall.
#[test]
fn every_numbered_test_is_in_its_pitfalls_row() {
    let code = all_code();
    let functions = code.split("fn ").skip(1);
    let functions = functions.filter_map(|it| it.split('(').next().map(str::to_owned));
    let scripts =
        fs::read_dir(root().join("library/core/tests/scenarios")).expect("the folder of scripts");
    let scripts = scripts.map(|script| {
        let path = script.expect("it can be read").path();
        path.file_stem().expect("a name").to_string_lossy().into()
    });
    let page = read("docs/pitfalls.md");
    let mut count = 0;
    for name in scripts.chain(functions) {
        let Some(number) = pitfall(&name) else {
            continue;
        };
        let begin = format!("| P{number:02} |");
        let mut rows = page.lines().filter(|row| row.starts_with(&begin));
        let is_there = rows.any(|row| row.contains(&format!("`{name}`")));
        assert!(is_there, "{name} is not in its row of docs/pitfalls.md");
        count += 1;
    }
    assert!(count > 150, "only {count} were found");
}

/// Returns the number of the pitfall that a test is named after.
fn pitfall(name: &str) -> Option<u8> {
    let (number, _) = name.strip_prefix('p')?.split_once('_')?;
    number.parse().ok()
}
