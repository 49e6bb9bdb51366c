//! `coterie token --inspect`: explains a token without contacting the cluster.

use std::io::{self, Read};
use std::path::Path;

use coterie_common::Token;
use coterie_common::base::clock::wall;
use coterie_common::base::text;
use coterie_common::net::Failure;
use coterie_common::net::token_file::read_token;
use serde_json::json;

use crate::seed_client::print;
use crate::tokens::TokenFormat;
use crate::tokens::describe::{Fields, expiry, restriction_fields, restriction_json, rfc3339};

/// The number of bytes that the command reads from stdin. The largest token is far smaller.
const STDIN_BYTES_MAX: u64 = 1 << 20;

/// Prints what the token in `file` allows. Fails afterwards if its signature is invalid.
pub(super) fn inspect(file: &Path, format: TokenFormat) -> Result<(), Failure> {
    let token = read(file)?;
    let (now, is_signed) = (wall(), token.has_valid_signature());
    let restriction = token.restriction.as_deref();
    let uses = (!token.is_reusable() && token.can_join()).then_some(token.uses);
    print(&match format {
        TokenFormat::Text => {
            let mut fields = Fields::default();
            fields.add("ID", token.id());
            fields.add("signer", token.seed);
            fields.add("signature", if is_signed { "valid" } else { "INVALID" });
            fields.add("expiry", expiry(token.until, now));
            if token.can_join() {
                fields
                    .add("uses", uses.map_or("any number of addresses".to_owned(), |uses| uses.to_string()));
            }
            restriction_fields(&mut fields, restriction, None);
            format!(
                "{fields}\nThe file cannot show whether the token is revoked, or whether its signer is a seed."
            )
        }
        TokenFormat::Json => {
            let mut json = restriction_json(restriction, None);
            json["id"] = json!(token.id().to_string());
            json["signer_key"] = json!(token.seed.to_string());
            json["signature_valid"] = json!(is_signed);
            json["expires"] = json!(rfc3339(token.until));
            json["expired"] = json!(token.until < now);
            json["reusable"] = json!(token.is_reusable());
            json["uses"] = json!(uses);
            json.to_string()
        }
    })?;
    if is_signed {
        Ok(())
    } else {
        Err(Failure::running(
            "the signature is invalid, so no seed accepts this token; it was changed or damaged",
        ))
    }
}

fn read(file: &Path) -> Result<Token, Failure> {
    // The error for a missing file would print the name.
    if file.to_str().is_some_and(|name| name.trim().parse::<Token>().is_ok()) {
        return Err(Failure::usage("--inspect takes a file, not the token itself; pass - to read stdin"));
    }
    if file != Path::new("-") {
        return read_token(file);
    }
    let mut bytes = Vec::new();
    io::stdin()
        .take(STDIN_BYTES_MAX)
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::usage(format!("stdin: {error}")))?;
    let token =
        text::decode(&bytes).map_err(|error| Failure::usage(format!("stdin {error}")))?.trim().parse();
    token.map_err(|()| Failure::usage("stdin: invalid join token; create one with `coterie token`"))
}
