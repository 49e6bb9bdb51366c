//! A file that is generated from the view: a hosts file or a rendered template.
//!
//! The file is replaced atomically, so a reader never sees a partial file. If the text is unchanged, the file is not
//! written, so that programs that watch it are not woken.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use coterie_common::{Member, View};

use crate::files::template::Template;

/// The first line of a hosts file. Every release recognises its own files by this exact text, so it must not change.
const HOSTS_HEAD: &str = "# The members of this cluster. Written anew when they change.\n";

/// The maximum length of a host name.
const NAME_MAX: usize = 253;

/// A generated file: its path, its format and its last content.
#[derive(Debug)]
pub(crate) struct ManagedFile {
    path: PathBuf,
    format: Format,
    /// The text that this process last wrote.
    text: Option<String>,
}

#[derive(Debug)]
enum Format {
    Hosts,
    Template(Box<Template>),
}

impl ManagedFile {
    /// Creates a file in `/etc/hosts` format.
    pub(crate) fn hosts(path: PathBuf) -> Self {
        ManagedFile { path, format: Format::Hosts, text: None }
    }

    /// Creates a file from a template. `names` has the form `IN:OUT`.
    pub(crate) fn from_template(names: &str) -> Result<Self, String> {
        let (from, path) =
            names.split_once(':').ok_or("expected IN:OUT, the template file and the output file")?;
        let source = std::fs::read_to_string(from).map_err(|error| format!("cannot read {from}: {error}"))?;
        let template = Template::new(source).map_err(|error| format!("{from}: {error}"))?;
        Ok(ManagedFile { path: path.into(), format: Format::Template(Box::new(template)), text: None })
    }

    /// Returns the command-line option that configures the file, for use in warnings.
    pub(crate) fn option(&self) -> String {
        match self.format {
            Format::Hosts => "--hosts-file".to_owned(),
            Format::Template(_) => format!("--template for {}", self.path.display()),
        }
    }

    /// Renders `view`, and writes the file if the text has changed.
    pub(crate) fn update(&mut self, view: &View) -> Result<(), String> {
        let text = match &self.format {
            Format::Hosts => hosts(view),
            Format::Template(template) => template.render(view)?,
        };
        if self.text.is_none() && matches!(self.format, Format::Hosts) && has_foreign_content(&self.path) {
            return Err(format!(
                "will not overwrite {}, because Coterie did not write it; use a separate file",
                self.path.display()
            ));
        }
        if self.text.as_ref() != Some(&text) {
            replace(&self.path, &text)
                .map_err(|error| format!("cannot write {}: {error}", self.path.display()))?;
            self.text = Some(text);
        }
        Ok(())
    }
}

/// Whether `path` has content that Coterie did not write, as `/etc/hosts` itself does.
fn has_foreign_content(path: &Path) -> bool {
    std::fs::read(path).is_ok_and(|text| !text.is_empty() && !text.starts_with(HOSTS_HEAD.as_bytes()))
}

/// Replaces a file atomically. A reader sees the old text or the new one, even after a power failure.
pub(crate) fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    #[cfg_attr(not(unix), allow(unused_mut, reason = "permissions are set on Unix only"))]
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(match std::fs::metadata(path) {
        Ok(known) => known.permissions(),
        Err(_) => std::os::unix::fs::PermissionsExt::from_mode(0o644),
    });
    // Keep only the error kind. The full error names a random temporary file, so every retry would be logged.
    let mut file = builder.tempfile_in(directory).map_err(|error| error.kind())?;
    file.as_file_mut().write_all(text.as_bytes())?;
    // Sync before the rename. Otherwise a power failure could leave an empty file.
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

fn hosts(view: &View) -> String {
    let line = |member: &Member| {
        let ip = member.id.address.ip();
        let name = member.tags.get("name").filter(|name| is_host_name(name));
        format!("{ip}\t{}\n", name.cloned().unwrap_or_else(|| fallback_name(ip)))
    };
    // Members on one host may have the same name, so remove duplicate lines.
    let lines: BTreeSet<String> = view.members().map(|member| line(member)).collect();
    lines.into_iter().fold(HOSTS_HEAD.to_owned(), |text, line| text + &line)
}

/// Whether `name` is a valid host name. Tags are untrusted, so a tag must not be able to inject lines.
fn is_host_name(name: &str) -> bool {
    let is_part = |part: &str| {
        let has_end = |c: char| c.is_ascii_alphanumeric();
        part.starts_with(has_end)
            && part.ends_with(has_end)
            && part.len() <= 63
            && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    name.len() <= NAME_MAX && name != "localhost" && name.split('.').all(is_part)
}

fn fallback_name(ip: IpAddr) -> String {
    format!("peer-{}", ip.to_string().replace(['.', ':'], "-"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coterie_common::{Address, Epoch, Incarnation, MemberId, RunId, Wire};

    use super::*;

    fn view(members: &[(u8, &str)]) -> View {
        let member = |(number, name): &(u8, &str)| {
            let address = Address::new([10, 0, 0, *number].into(), 6_001);
            let id = MemberId { address, incarnation: Incarnation(u64::from(*number)) };
            let tags = [("name".to_owned(), (*name).to_owned())].into();
            Arc::new(Member { id, life: RunId(1), wire: Wire::Native, tags, updated: Epoch(0) })
        };
        View::new(Epoch(9), members.iter().map(member))
    }

    #[test]
    fn invalid_name_tag_cannot_inject_lines() {
        let text = hosts(&view(&[(7, "cache-1.example"), (8, "x\n10.0.0.1 bank.example"), (9, "-x")]));
        let lines: Vec<&str> = text.lines().skip(1).collect();
        assert_eq!(
            lines,
            ["10.0.0.7\tcache-1.example", "10.0.0.8\tpeer-10-0-0-8", "10.0.0.9\tpeer-10-0-0-9"]
        );
    }

    #[test]
    fn write_error_text_is_stable() {
        let mut file = ManagedFile::hosts("/nowhere/hosts".into());
        let message = [(); 2].map(|()| file.update(&view(&[])).unwrap_err());
        assert_eq!(message, ["cannot write /nowhere/hosts: entity not found"; 2]);
    }

    #[test]
    fn foreign_hosts_file_is_not_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("hosts");
        std::fs::write(&path, "127.0.0.1 localhost\n").unwrap();
        let message = ManagedFile::hosts(path.clone()).update(&view(&[])).unwrap_err();
        assert!(message.starts_with("will not overwrite"), "{message}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "127.0.0.1 localhost\n");
        std::fs::write(&path, "").unwrap();
        for members in [&[(7, "a")][..], &[]] {
            ManagedFile::hosts(path.clone()).update(&view(members)).unwrap();
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), HOSTS_HEAD);
    }

    #[test]
    fn template_renders_members_and_reports_errors() {
        let directory = tempfile::tempdir().unwrap();
        let from = directory.path().join("in");
        let to = directory.path().join("out");
        let names = format!("{}:{}", from.display(), to.display());
        std::fs::write(
            &from,
            "{% for m in members %}\nserver {{ m.tags.name }} {{ m.address }}\n{% endfor %}\n",
        )
        .unwrap();
        let mut file = ManagedFile::from_template(&names).unwrap();
        file.update(&view(&[(7, "a"), (8, "b")])).unwrap();
        assert_eq!(std::fs::read_to_string(&to).unwrap(), "server a 10.0.0.7:6001\nserver b 10.0.0.8:6001\n");
        std::fs::write(&from, "{{ nothing }}").unwrap();
        let message = ManagedFile::from_template(&names).unwrap().update(&view(&[])).unwrap_err();
        assert!(message.contains("undefined"), "{message}");
        std::fs::write(&from, "{% for %}").unwrap();
        let message = ManagedFile::from_template(&names).unwrap_err();
        assert!(message.contains("in: ") && message.contains("syntax error"), "{message}");
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            2,
            "a temporary file was left behind"
        );
    }
}
