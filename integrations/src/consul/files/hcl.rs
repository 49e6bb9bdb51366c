//! Parses the first version of HCL, which Consul reads. Values are literal, so `${` stays text.
//!
//! The libraries for Rust read the second version, which forbids repeated keys and needs line breaks between fields.

use std::collections::BTreeMap;
use std::iter::Peekable;

use super::hcl_tokens::{key, literal, tokens, unexpected};
use super::json;
use super::tree::{Content, Mistake, Node, check_depth};

pub(super) fn parse(text: &str) -> Result<Node, Mistake> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut parser = Parser { tokens: tokens(&text).peekable(), line: 1 };
    if parser.peek() == "{" {
        return json::parse(&text);
    }
    Ok(Node { line: 1, content: parser.object("", 0)? })
}

struct Parser<T: Iterator> {
    tokens: Peekable<T>,
    /// The line of the last token that was taken.
    line: usize,
}

impl<'a, T: Iterator<Item = (usize, &'a str)>> Parser<T> {
    /// Returns the next token, which is empty at the end.
    fn peek(&mut self) -> &'a str {
        self.tokens.peek().map_or("", |(_, token)| token)
    }

    fn take(&mut self) -> &'a str {
        let token;
        (self.line, token) = self.tokens.next().unwrap_or((self.line, ""));
        token
    }

    fn take_if(&mut self, token: &str) -> bool {
        self.peek() == token && self.take() == token
    }

    fn mistake(&self, cause: String) -> Mistake {
        Mistake { line: self.line, cause }
    }

    /// Takes the `end` of the object or list that began in `line`, if it is next.
    fn take_end(&mut self, end: &str, line: usize) -> Result<bool, Mistake> {
        if self.peek().is_empty() && !end.is_empty() {
            return Err(Mistake { line, cause: "invalid HCL: this bracket is not closed".to_owned() });
        }
        Ok(self.take_if(end))
    }

    /// Parses fields up to `end`. A list under a repeated key continues the earlier one.
    fn object(&mut self, end: &str, depth: usize) -> Result<Content, Mistake> {
        let (line, mut entries, mut positions) = (self.line, Vec::<(String, Node)>::new(), BTreeMap::new());
        while !self.take_end(end, line)? {
            if self.take_if(",") {
                continue;
            }
            let key = self.key()?;
            let mut node = if self.take_if("=") || self.take_if(":") {
                self.value(depth + 1)?
            } else {
                self.block(depth + 1)?
            };
            let earlier = positions.get(&key).and_then(|at: &usize| entries.get_mut(*at));
            if let (Some(Content::List(earlier)), Content::List(items)) =
                (earlier.map(|(_, it)| &mut it.content), &mut node.content)
            {
                earlier.append(items);
            } else {
                positions.insert(key.clone(), entries.len());
                entries.push((key, node));
            }
        }
        Ok(Content::Object(entries))
    }

    fn key(&mut self) -> Result<String, Mistake> {
        let token = self.take();
        key(token).unwrap_or_else(|| Err(unexpected("a key", token))).map_err(|cause| self.mistake(cause))
    }

    /// Parses a block after its name. Each label is one level of nesting.
    fn block(&mut self, depth: usize) -> Result<Node, Mistake> {
        let line = self.line;
        check_depth(depth, line)?;
        let (mut labels, mut depth) = (Vec::new(), depth);
        while !self.take_if("{") {
            // A field without its `=` looks like a block with labels, so the mistake is in its own line.
            let cause = || "invalid HCL: expected `=` or `{` after the key".to_owned();
            labels.push(self.key().map_err(|_| Mistake { line, cause: cause() })?);
            depth += 1;
            check_depth(depth, line)?;
        }
        let inner = Node { line, content: self.object("}", depth)? };
        Ok(labels
            .into_iter()
            .rfold(inner, |node, label| Node { line, content: Content::Object(vec![(label, node)]) }))
    }

    fn value(&mut self, depth: usize) -> Result<Node, Mistake> {
        let (token, line) = (self.take(), self.line);
        check_depth(depth, line)?;
        let content = match token {
            "{" => self.object("}", depth)?,
            "[" => self.list(depth)?,
            _ => Content::Scalar(literal(token).map_err(|cause| self.mistake(cause))?),
        };
        Ok(Node { line, content })
    }

    fn list(&mut self, depth: usize) -> Result<Content, Mistake> {
        let (line, mut items) = (self.line, Vec::new());
        while !self.take_end("]", line)? {
            items.push(self.value(depth + 1)?);
            if !self.take_if(",") && !matches!(self.peek(), "]" | "") {
                let cause = unexpected("`,` or `]`", self.peek());
                return Err(self.mistake(cause));
            }
        }
        Ok(Content::List(items))
    }
}
