//! The code on the pages is a copy of code that is compiled and run.

use crate::repository::{pages, read, sources};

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

fn without_indentation(code: &str) -> String {
    let lines: Vec<&str> = code.trim_end().lines().map(str::trim).collect();
    format!("\n{}\n", lines.join("\n"))
}

#[test]
fn all_code_on_the_pages_is_of_an_example() {
    let mut count = 0;
    for (language, extension) in [("rust", "rs"), ("python", "py"), ("go", "go")] {
        let examples = sources(&["library/examples", "server/compat/uses"], extension);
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
