//! A file that is generated from the view: a hosts file or a rendered template.
//!
//! The file is replaced atomically where the file system allows it. If the text is unchanged, the file is not
//! written, so that programs that watch it are not woken.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use coterie_common::net::platform::{Readers, read_text, regular_target, replace_file};
use coterie_common::state::pinned::{HOSTS_HEAD, is_generated_hosts_file};
use coterie_common::{Catalog, Member, View};

use crate::files::template::Template;

/// The maximum length of a host name.
const NAME_MAX: usize = 253;

/// The names that systems give to their own loopback addresses.
const LOCAL_NAMES: [&str; 5] = ["localhost", "localhost4", "localhost6", "ip6-localhost", "ip6-loopback"];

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
    Template(Box<TemplateFile>),
}

/// A template and the file that it follows.
#[derive(Debug)]
struct TemplateFile {
    path: PathBuf,
    /// The last valid template.
    template: Template,
    /// The result of the last read.
    read: Result<String, String>,
    /// Whether `template` or `error` reflects `read`.
    is_settled: bool,
    error: Option<String>,
}

impl TemplateFile {
    fn open(path: &Path) -> Result<Self, String> {
        let read = read_template(path);
        let template = compile(path, &read)?;
        Ok(TemplateFile { path: path.to_owned(), template, read, is_settled: true, error: None })
    }

    /// Reads the file again, and returns whether the template has changed.
    ///
    /// A change counts when two reads in a row agree, because an editor may be halfway through saving the file.
    fn reload(&mut self) -> bool {
        if matches!(regular_target(&self.path), Ok(None)) {
            return false;
        }
        let read = read_template(&self.path);
        if read != self.read {
            (self.read, self.is_settled) = (read, false);
            return false;
        }
        if std::mem::replace(&mut self.is_settled, true) {
            return false;
        }
        self.error = compile(&self.path, &self.read).map(|template| self.template = template).err();
        self.error.is_none()
    }
}

fn read_template(path: &Path) -> Result<String, String> {
    read_text(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn compile(path: &Path, read: &Result<String, String>) -> Result<Template, String> {
    Template::new(read.as_ref()?).map_err(|error| format!("{}: {error}", path.display()))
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
        let template = TemplateFile::open(Path::new(from))?;
        let real = |path: &str| std::fs::canonicalize(path).ok().filter(|path| path.is_file());
        if real(from).is_some_and(|from| Some(from) == real(path)) {
            return Err("the output would overwrite the template; choose another output file".to_owned());
        }
        Ok(ManagedFile { path: path.into(), format: Format::Template(Box::new(template)), text: None })
    }

    /// Returns the command-line option that configures the file, and a text that distinguishes it from the option's other files.
    pub(crate) fn option(&self) -> (&'static str, String) {
        match self.format {
            Format::Hosts => ("--hosts-file", String::new()),
            Format::Template(_) => ("--template", format!("for {}", self.path.display())),
        }
    }

    /// Returns whether the file needs an update because its template has changed or someone has deleted it.
    pub(crate) fn poll_disk(&mut self) -> bool {
        let is_deleted = self.text.take_if(|_| !self.path.exists()).is_some();
        match &mut self.format {
            Format::Hosts => is_deleted,
            Format::Template(template) => template.reload() || is_deleted,
        }
    }

    /// Fails if the template file has become unusable. The last valid template then stays in use.
    pub(crate) fn check_template(&self) -> Result<(), String> {
        match &self.format {
            Format::Hosts => Ok(()),
            Format::Template(template) => template
                .error
                .as_ref()
                .map_or(Ok(()), |error| Err(format!("{error}; the previous template stays in use"))),
        }
    }

    /// Renders `view`, and writes the file if the text has changed. Returns whether it wrote the file.
    pub(crate) fn update(&mut self, view: &View, catalog: &Catalog) -> Result<bool, String> {
        let text = match &self.format {
            Format::Hosts => hosts(view),
            Format::Template(file) => file.template.render(view, catalog)?,
        };
        if self.text.is_none() && matches!(self.format, Format::Hosts) && has_foreign_content(&self.path) {
            return Err(format!(
                "will not overwrite {}, because Coterie did not write it; use a separate file",
                self.path.display()
            ));
        }
        if self.text.as_ref() == Some(&text) {
            return Ok(false);
        }
        replace_file(&self.path, text.as_bytes(), Readers::All)
            .map_err(|error| format!("cannot write {}: {error}", self.path.display()))?;
        self.text = Some(text);
        Ok(true)
    }
}

/// Whether `path` has content that Coterie did not write, as `/etc/hosts` itself does.
fn has_foreign_content(path: &Path) -> bool {
    let has_content = is_regular(path) && path.metadata().is_ok_and(|metadata| metadata.len() > 0);
    let is_own = |text: String| text.trim().is_empty() || is_generated_hosts_file(&text);
    has_content && !read_text(path).is_ok_and(is_own)
}

/// Whether `path` is not a pipe, a device or a descriptor, and so can be read more than once.
fn is_regular(path: &Path) -> bool {
    regular_target(path).is_ok_and(|target| target.is_some())
}

fn hosts(view: &View) -> String {
    let line = |member: &Member| format!("{}\t{}\n", member.id.address.ip(), host_name(member));
    // Members on one host may have the same name, so remove duplicate lines.
    let lines: BTreeSet<String> = view.members().map(|member| line(member)).collect();
    lines.into_iter().fold(HOSTS_HEAD.to_owned(), |text, line| text + &line)
}

/// Returns the name that the hosts file and DNS give to `member`.
pub(crate) fn host_name(member: &Member) -> String {
    let name = member.tags.get("name").filter(|name| is_host_name(name));
    name.cloned().unwrap_or_else(|| fallback_name(member.id.address.ip()))
}

/// Whether `name` is a valid host name. Tags are untrusted, so a tag must not be able to inject lines.
pub(crate) fn is_host_name(name: &str) -> bool {
    let is_part = |part: &str| {
        let has_end = |c: char| c.is_ascii_alphanumeric();
        part.starts_with(has_end)
            && part.ends_with(has_end)
            && part.len() <= 63
            && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    // Resolvers ignore case. These names and an address must keep their meaning on every host.
    let is_local = |part: &str| LOCAL_NAMES.iter().any(|local| part.eq_ignore_ascii_case(local));
    name.len() <= NAME_MAX
        && name.parse::<IpAddr>().is_err()
        && name.split('.').all(|part| is_part(part) && !is_local(part))
}

pub(crate) fn fallback_name(ip: IpAddr) -> String {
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
    fn name_tag_cannot_redirect_local_names() {
        for name in ["LocalHost", "localhost.localdomain", "app.localhost", "ip6-loopback", "10.0.0.1"] {
            assert_eq!(
                hosts(&view(&[(7, name)])),
                format!("{HOSTS_HEAD}10.0.0.7\tpeer-10-0-0-7\n"),
                "{name}"
            );
        }
    }

    #[test]
    fn template_saved_on_windows_gives_the_same_file() {
        let directory = tempfile::tempdir().unwrap();
        let (from, to) = (directory.path().join("in"), directory.path().join("out"));
        let text = "\u{feff}{% for m in members %}\r\nserver {{ m.ip }}\r\n{% endfor %}\r\n";
        for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.as_bytes().to_vec()] {
            std::fs::write(&from, bytes).unwrap();
            let mut file =
                ManagedFile::from_template(&format!("{}:{}", from.display(), to.display())).unwrap();
            file.update(&view(&[(7, "a")]), &Catalog::default()).unwrap();
            assert_eq!(std::fs::read_to_string(&to).unwrap(), "server 10.0.0.7\n");
        }
        let error = ManagedFile::from_template(&format!("{0}:{0}", from.display())).unwrap_err();
        assert!(error.starts_with("the output would overwrite the template"), "{error}");
    }

    #[test]
    fn half_saved_template_is_not_used() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut template = TemplateFile::open(file.path()).unwrap();
        for text in ["half", "half and the rest"] {
            std::fs::write(file.path(), text).unwrap();
            assert!(!template.reload(), "{text}");
        }
        assert_eq!([template.reload(), template.reload()], [true, false]);
        assert_eq!(template.template.render(&view(&[]), &Catalog::default()).unwrap(), "half and the rest");
    }

    #[test]
    fn write_error_text_is_stable() {
        let mut file = ManagedFile::hosts("/nowhere/hosts".into());
        let message = [(); 2].map(|()| file.update(&view(&[]), &Catalog::default()).unwrap_err());
        assert_eq!(message, ["cannot write /nowhere/hosts: No such file or directory (os error 2)"; 2]);
    }

    #[test]
    fn foreign_hosts_file_is_not_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("hosts");
        std::fs::write(&path, "127.0.0.1 localhost\n").unwrap();
        let message = ManagedFile::hosts(path.clone()).update(&view(&[]), &Catalog::default()).unwrap_err();
        assert!(message.starts_with("will not overwrite"), "{message}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "127.0.0.1 localhost\n");
        std::fs::write(&path, "").unwrap();
        for members in [&[(7, "a")][..], &[]] {
            ManagedFile::hosts(path.clone()).update(&view(members), &Catalog::default()).unwrap();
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
        file.update(&view(&[(7, "a"), (8, "b")]), &Catalog::default()).unwrap();
        assert_eq!(std::fs::read_to_string(&to).unwrap(), "server a 10.0.0.7:6001\nserver b 10.0.0.8:6001\n");
        std::fs::write(&from, "{{ nothing }}").unwrap();
        let message =
            ManagedFile::from_template(&names).unwrap().update(&view(&[]), &Catalog::default()).unwrap_err();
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
