//! Generates `docs/reference/evidence-fields.md` from the declarations of the types that a run stores.
//!
//! It reads their source, because deriving a schema would add a hundred implementations to the binary.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use heck::{ToKebabCase as _, ToLowerCamelCase as _, ToSnakeCase as _};
use serde_json::Value;
use syn::{Attribute, Expr, Fields, GenericArgument, Item, Lit, Meta, PathArguments, Type};

const PAGE: &str = "docs/reference/evidence-fields.md";

const HEADER: &str = "\
# Evidence fields

<!-- Generated from the types by `just schema`; a test compares. -->

Every field of [a run's files](evidence.md). Each line of a `.jsonl` file is one value of its type. An optional field is
absent or null, and an empty list may be absent.

| File | Type |
|---|---|
";

/// Each file, and the source file and name of its type.
const FILES: [(&str, &str, &str); 11] = [
    ("`verdict.json`", "src/verify/verdict.rs", "Verdict"),
    ("`run.json`", "src/verify/evidence.rs", "RunFile"),
    (
        "`samples.jsonl`, `dense.jsonl`",
        "src/load/sample.rs",
        "Sample",
    ),
    (
        "`inside.jsonl`",
        "src/verify/in_cluster_probes.rs",
        "Question",
    ),
    ("`client-go.jsonl`", "src/verify/client_go.rs", "Record"),
    ("`events.jsonl`", "src/verify/observation.rs", "Observation"),
    ("`history.jsonl`", "src/load/history.rs", "Line"),
    (
        "`workloads.jsonl`",
        "src/verify/workload_impact/line.rs",
        "Line",
    ),
    ("`host.jsonl`", "src/verify/host.rs", "HostSample"),
    ("`checks.jsonl`", "src/verify/checks/record.rs", "Line"),
    ("`matrix.json`", "src/verify/matrix.rs", "Matrix"),
];

/// A type alias, or a type that derives `Serialize`.
struct Declaration {
    file: PathBuf,
    name: String,
    item: Item,
}

fn declarations(directory: &Path, found: &mut Vec<Declaration>) {
    let entries = fs::read_dir(directory).unwrap();
    for file in BTreeSet::from_iter(entries.map(|it| it.unwrap().path())) {
        if file.is_dir() && !file.is_symlink() {
            declarations(&file, found);
        }
        if file.extension().is_none_or(|it| it != "rs") {
            continue;
        }
        let text = fs::read_to_string(&file).unwrap();
        if !text.contains("Serialize") {
            continue;
        }
        for item in syn::parse_file(&text).unwrap().items {
            let name = match &item {
                Item::Struct(it) if option(&it.attrs, "derive", "Serialize").is_some() => &it.ident,
                Item::Enum(it) if option(&it.attrs, "derive", "Serialize").is_some() => &it.ident,
                Item::Type(it) => &it.ident,
                _ => continue,
            };
            let (file, name) = (file.clone(), name.to_string());
            found.push(Declaration { file, name, item });
        }
    }
}

/// The value of `name` in an attribute such as `#[serde(name = "value")]`, which is empty if it has none.
fn option(attributes: &[Attribute], attribute: &str, name: &str) -> Option<String> {
    let lists = attributes.iter().filter(|it| it.path().is_ident(attribute));
    let lists = lists.map(|it| it.meta.require_list().unwrap().tokens.to_string());
    Vec::from_iter(lists)
        .join(",")
        .split(',')
        .find_map(|entry| {
            let (key, value) = entry.split_once('=').unwrap_or((entry, ""));
            let is_named = key.split_whitespace().last() == Some(name);
            is_named.then(|| value.trim().trim_matches('"').to_owned())
        })
}

fn serde(attributes: &[Attribute], name: &str) -> Option<String> {
    option(attributes, "serde", name)
}

/// A doc comment as one line, without its links.
fn meaning(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|it| match &it.meta {
        Meta::NameValue(doc) => match &doc.value {
            Expr::Lit(syn::ExprLit {
                lit: Lit::Str(line),
                ..
            }) => Some(line.value()),
            _ => None,
        },
        _ => None,
    });
    let text = String::from_iter(lines);
    let mut parts = text.split("](");
    let first = parts.next();
    let rest = parts.map(|it| it.split_once(')').unwrap().1);
    let text = String::from_iter(first.into_iter().chain(rest));
    text.trim().replace(['[', ']'], "").replace('|', "\\|")
}

/// The name that serde gives a field or variant.
fn stored_name(ident: &syn::Ident, own: &[Attribute], container: &[Attribute]) -> String {
    let name = ident.to_string().replace("r#", "");
    serde(own, "rename").unwrap_or_else(|| match serde(container, "rename_all").as_deref() {
        Some("snake_case") => name.to_snake_case(),
        Some("kebab-case") => name.to_kebab_case(),
        Some("camelCase") => name.to_lower_camel_case(),
        Some("lowercase") => name.to_lowercase(),
        _ => name,
    })
}

struct Reference<'a> {
    all: &'a [Declaration],
    /// The types that get a section, with its title, in the order of their first mention.
    sections: Vec<(&'a Declaration, String)>,
}

impl<'a> Reference<'a> {
    /// The type that a file means by a name: its own, the one from a module that it names, or the nearest.
    fn find(&self, name: &str, from: &Path) -> Option<&'a Declaration> {
        let text = fs::read_to_string(from).unwrap();
        let rank = |it: &&Declaration| {
            let module = format!("{}::", it.file.file_stem().unwrap().display());
            let mut imports = text.split(';').filter(|it| it.contains("use "));
            let is_imported = imports.any(|it| it.contains(&module) && it.contains(name));
            let shared = it.file.iter().zip(from).take_while(|(a, b)| a == b).count();
            (it.file == from, is_imported, shared)
        };
        self.all
            .iter()
            .filter(|it| it.name == name)
            .max_by_key(rank)
    }

    fn link(&mut self, to: &'a Declaration) -> String {
        if let Some((_, title)) = self.sections.iter().find(|it| std::ptr::eq(it.0, to)) {
            return format!("[{title}](#{})", title.to_lowercase().replace(' ', "-"));
        }
        let module = to.file.iter().nth(2).map(Path::new).unwrap();
        let title = match self.sections.iter().any(|it| it.1 == to.name) {
            true => format!("{} of {}", to.name, module.file_stem().unwrap().display()),
            false => to.name.clone(),
        };
        self.sections.push((to, title));
        self.link(to)
    }

    fn describe(&mut self, of: &Type, from: &Path) -> String {
        let last = match of {
            Type::Path(it) => it.path.segments.last().unwrap(),
            Type::Tuple(it) => {
                let parts = Vec::from_iter(it.elems.iter().map(|it| self.describe(it, from)));
                return format!("list: {}", parts.join(", "));
            }
            Type::Array(it) => return format!("list of {}", self.describe(&it.elem, from)),
            _ => return "text".to_owned(),
        };
        let mut inner = Vec::new();
        if let PathArguments::AngleBracketed(arguments) = &last.arguments {
            for argument in &arguments.args {
                if let GenericArgument::Type(it) = argument {
                    inner.push(self.describe(it, from));
                }
            }
        }
        let name = last.ident.to_string();
        match (name.as_str(), &*inner) {
            ("Option", [it]) => format!("{it}, optional"),
            ("Box", [it]) => it.clone(),
            ("Vec" | "BTreeSet", [it]) => format!("list of {it}"),
            ("BTreeMap", [key, value]) => format!("map from {key} to {value}"),
            ("bool", _) => "boolean".to_owned(),
            ("u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64" | "f32" | "f64", _) => {
                "number".to_owned()
            }
            ("Timestamp", _) => "RFC 3339 time".to_owned(),
            _ => match self.find(&name, from) {
                Some(named) => self.describe_named(named),
                None => "text".to_owned(),
            },
        }
    }

    fn describe_named(&mut self, named: &'a Declaration) -> String {
        match &named.item {
            Item::Type(it) => self.describe(&it.ty, &named.file),
            Item::Struct(it) if serde(&it.attrs, "into").is_some() => "text".to_owned(),
            Item::Struct(syn::ItemStruct {
                fields: Fields::Unnamed(it),
                ..
            }) => self.describe(&it.unnamed[0].ty, &named.file),
            _ => self.link(named),
        }
    }

    /// The name, type and meaning of each stored field.
    fn fields(
        &mut self,
        fields: &Fields,
        container: &[Attribute],
        from: &Path,
    ) -> Vec<[String; 3]> {
        let stored = fields
            .iter()
            .filter(|it| serde(&it.attrs, "skip").is_none());
        let row = |field: &syn::Field| {
            let name = match &field.ident {
                Some(ident) if serde(&field.attrs, "flatten").is_none() => {
                    format!("`{}`", stored_name(ident, &field.attrs, container))
                }
                _ => "the fields of".to_owned(),
            };
            [name, self.describe(&field.ty, from), meaning(&field.attrs)]
        };
        stored.map(row).collect()
    }

    fn variants(&mut self, of: &syn::ItemEnum, from: &Path) -> String {
        let mut table = match serde(&of.attrs, "tag") {
            Some(tag) => format!("| `{tag}` | Further fields | Meaning |\n|---|---|---|\n"),
            None if of.variants.iter().all(|it| it.fields.is_empty())
                || serde(&of.attrs, "into").is_some() =>
            {
                "| Value | Meaning |\n|---|---|\n".to_owned()
            }
            None => {
                "| Value, or only key | That key's content | Meaning |\n|---|---|---|\n".to_owned()
            }
        };
        let has_fields = table.contains("|---|---|---|");
        for variant in &of.variants {
            let shown = variant
                .attrs
                .iter()
                .find(|it| it.path().is_ident("display"));
            let name = match shown.filter(|_| serde(&of.attrs, "into").is_some()) {
                Some(it) => it
                    .parse_args::<syn::LitStr>()
                    .unwrap()
                    .value()
                    .replace("{_0}", "N"),
                None => stored_name(&variant.ident, &variant.attrs, &of.attrs),
            };
            write!(table, "| `{name}` |").unwrap();
            if has_fields {
                let fields = self
                    .fields(&variant.fields, &variant.attrs, from)
                    .into_iter();
                let fields = fields.map(|[name, kind, meaning]| {
                    format!("{name} ({kind}) {meaning}").trim().to_owned()
                });
                write!(table, " {} |", Vec::from_iter(fields).join("<br>")).unwrap();
            }
            writeln!(table, " {} |", meaning(&variant.attrs)).unwrap();
        }
        table
    }

    fn section(&mut self, Declaration { file, item, .. }: &Declaration) -> String {
        match item {
            Item::Enum(it) => format!("{}\n\n{}", meaning(&it.attrs), self.variants(it, file)),
            Item::Struct(it) => {
                let rows = self.fields(&it.fields, &it.attrs, file);
                let rows =
                    Vec::from_iter(rows.iter().map(|row| format!("| {} |\n", row.join(" | "))));
                format!(
                    "{}\n\n| Field | Type | Meaning |\n|---|---|---|\n{}",
                    meaning(&it.attrs),
                    rows.concat()
                )
            }
            _ => unreachable!("an alias has no section"),
        }
    }
}

fn page() -> String {
    let mut all = Vec::new();
    for layer in [
        "model",
        "infra",
        "linearizable",
        "load",
        "reconcile",
        "verify",
    ] {
        declarations(&Path::new("src").join(layer), &mut all);
    }
    let mut reference = Reference {
        all: &all,
        sections: Vec::new(),
    };
    let mut page = HEADER.to_owned();
    for (file, source, name) in FILES {
        let named = reference.find(name, Path::new(source)).unwrap();
        writeln!(page, "| {file} | {} |", reference.link(named)).unwrap();
    }
    let mut done = 0;
    while let Some((named, title)) = reference.sections.get(done).cloned() {
        write!(
            page,
            "\n## {title}\n\n{}",
            reference.section(named).trim_start()
        )
        .unwrap();
        done += 1;
    }
    page
}

/// With `REGENT_BLESS=1` this test rewrites the page.
#[test]
fn the_reference_of_the_evidence_is_committed() {
    let generated = page();
    if std::env::var_os("REGENT_BLESS").is_some() {
        fs::write(PAGE, &generated).unwrap();
    }
    assert!(
        fs::read_to_string(PAGE).unwrap_or_default() == generated,
        "{PAGE} is out of date: run `just schema`"
    );
}

fn keys<'a>(value: &'a Value, found: &mut BTreeSet<&'a str>) {
    for (key, inner) in value.as_object().into_iter().flatten() {
        found.insert(key);
        // The keys of these maps are data.
        if !["failures", "hashes", "versions"].contains(&key.as_str()) {
            keys(inner, found);
        }
    }
    for item in value.as_array().into_iter().flatten() {
        keys(item, found);
    }
}

#[test]
fn the_reference_has_every_key_of_a_stored_verdict() {
    let snapshot = fs::read_to_string("snapshots/verify/verdict.json.snap").unwrap();
    let verdict = serde_json::from_str(snapshot.split_once("\n---\n").unwrap().1).unwrap();
    let (page, mut missing) = (page(), BTreeSet::new());
    keys(&verdict, &mut missing);
    assert!(missing.len() > 100, "{missing:?}");
    missing.retain(|key| !page.contains(&format!("`{key}`")));
    assert_eq!(missing, BTreeSet::new());
}
