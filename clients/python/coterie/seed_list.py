"""Parses a seed list by the rules of docs/reference/seed-list.md.

The nodes' parser is in common/src/identity/seed_list, and both are tested with common/tests/seed_lists.json. This one
also lets a caller mix the `host:port` and `host,port` formats, and accepts `key@host:port` wherever it accepts
`host:port`. In a list without a header, it ignores the columns after the key.
"""

from __future__ import annotations

import codecs
import csv
import ipaddress
import json
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

_Seed = tuple[str, str | None]
"""A seed's `host:port`, and its public key if it has one."""

_INVISIBLE = re.compile(r"[^\S\t\r\n]|[\ufeff\u200b\u200e\u200f]")
_PADDING = " \t\"'\u2018\u2019\u201c\u201d"
_SEPARATORS = ",;\t"
_KEY = re.compile(r"\b[0-9a-fA-F]{64}\b")
_BREAK = re.compile(r"\r\n?|\n")

# A line ends at a line break outside a quoted cell. A spreadsheet puts a comment line into quotes if it contains the
# separator. The quote in `19" rack` opens no cell.
_LINE = re.compile(
    r'(?P<content>(?=[ \t]*"#)|(?:[^"#\r\n]|"[^"\r\n]*"|(?<![^\W_])"[^"]*"|"[^\r\n]*)*)[^\r\n]*(?:\r\n?|\n|\Z)'
)

_COMMENT = r"//[^\r\n]*(?![^\r\n])|/\*(?:[^*]|\*(?!/))*\*/"
_GAP = rf"(?:\s|{_COMMENT}|#[^\r\n]*(?![^\r\n]))*"
_JSON_START = re.compile(rf"""{_GAP}(\{{|\[{_GAP}["'{{\[\]])""")
_JSON_TOKEN = re.compile(
    rf"""(?P<comment>{_COMMENT})|"(?:[^"\\]|\\.)*"|'(?P<single>(?:[^'\\]|\\.)*)'|(?P<name>\w+(?=\s*:))|\w+"""
    rf"|(?P<comma>,(?=(?:\s|{_COMMENT})*[\]}}]))|#"
)

_HOST_NAMES = {
    "host",
    "hostname",
    "ip",
    "ipaddress",
    "address",
    "addr",
    "endpoint",
    "seedhost",
    "seedip",
    "seedaddress",
}
_HOST_OR_LABEL_NAMES = {"seed", "seeds", "server", "node", "name"}
_PORT_NAMES = {"port", "portnumber", "seedport", "tcpport"}
_KEY_NAMES = {"key", "publickey", "pubkey", "seedkey"}
_SUM_LABELS = {"total", "totals", "sum"}
_JSON_NAMES = ("Seed_addresses", "seeds", "Seeds", "seed_addresses", "Seed_Addresses", "SEED_ADDRESSES")


def read_seeds(file: str | os.PathLike[str]) -> list[str]:
    """Returns the lines of a seed list file, for the `seeds` of `join`."""
    try:
        return _BREAK.split(decode_text(Path(file).read_bytes()))
    except UnicodeError as error:
        raise UnicodeError(f"{file}: {error}") from None


def decode_text(data: bytes) -> str:
    """Decodes UTF-8, or UTF-16 with a byte order mark. Removes the mark, and replaces malformed bytes with U+FFFD."""
    text = data.decode("utf-16" if data.startswith((codecs.BOM_LE, codecs.BOM_BE)) else "utf-8-sig", "replace")
    if "\0" in text:
        raise UnicodeError(
            "has zero bytes, like a workbook or UTF-16 without a byte order mark; save it as plain text in UTF-8"
        )
    return text


def parse(entries: Iterable[str]) -> dict[str, str | None]:
    """Returns each seed's `host:port` and key. The entries are addresses, or the lines or the whole text of a list."""
    text = _INVISIBLE.sub(" ", "\n".join(entry.rstrip("\r\n") for entry in entries))
    try:
        listed = _json_seeds(text) if _JSON_START.match(text) else _line_seeds(text)
    except RecursionError:
        raise ValueError("the seed list is nested too deeply; expected an array of seeds") from None
    except ValueError as error:
        if "\ufffd" in str(error):
            raise ValueError(f"{error}; the file is not UTF-8 or UTF-16 text; save it as UTF-8") from None
        raise
    seeds: dict[str, str | None] = {}
    for address, key in listed:
        seeds[address] = seeds.get(address) or key
    return seeds


def _host(text: str) -> str:
    try:
        ip = ipaddress.ip_address(text[1:-1] if re.fullmatch(r"\[.*:.*\]", text) else text)
    except ValueError:
        if re.fullmatch(r"[\d.]+", text) or not re.fullmatch(r"([\w-]{1,63}\.)*[\w-]{1,63}\.?", text):
            raise ValueError(f"{text!r} is not an IP address or a host name") from None
        return text.removesuffix(".").lower()
    return str(ip.ipv4_mapped or f"[{ip}]") if isinstance(ip, ipaddress.IPv6Address) else str(ip)


def _seed(host: str, port: str, key: str = "") -> _Seed:
    host = _host(host)
    whole = re.fullmatch(r"\+?([0-9]+)([.,]00?)?", port)
    if not whole or not 1 <= int(whole[1]) <= 65535:
        raise ValueError(f"{port!r} is not a port between 1 and 65535")
    if key and not _KEY.fullmatch(key):
        raise ValueError(f"{key!r} is not a key; expected 64 hexadecimal digits")
    return f"{host}:{int(whole[1])}", key.lower() or None


def _split_address(word: str) -> tuple[str, str] | None:
    parts = re.fullmatch(r"\[(.*)\]:([^:]*)|([^:]*):([^:/]*)", word)
    return (parts[1] or parts[3] or "", parts[2] or parts[4] or "") if parts else None


def _address(word: str, key: str = "") -> _Seed:
    own_key, _, address = word.rpartition("@")
    parts = _split_address(address)
    if parts is None:
        raise ValueError(f"invalid address {word!r}: expected host:port or ip:port, such as 10.0.0.1:5011")
    return _seed(*parts, own_key or key)


def _is_ip(word: str) -> bool:
    try:
        ipaddress.ip_address((_split_address(word) or (word,))[0].strip("[]"))
    except ValueError:
        return False
    return True


def _heading(cell: str) -> str:
    return re.sub(r"[\W_]", "", cell).lower()


class _Line:
    """One line of a CSV or text list."""

    def __init__(self, number: int, content: str, whole: str) -> None:
        self.number = number
        self.whole = whole
        self.content = _BREAK.sub(" ", content).rstrip()
        self.continuations = _BREAK.split(content)[1:]
        self.text = self.content.lstrip()
        self.words = [bare for word in re.split(r"[\s,;]", self.content) if (bare := word.strip(_PADDING))]

    def cells(self, separator: str) -> list[str]:
        return [cell.strip(_PADDING) for cell in next(csv.reader([self.content], delimiter=separator))]

    def has_values(self, separator: str) -> bool:
        with self.in_errors():
            try:
                return any(self.cells(separator))
            except TypeError:
                # Python 3.10 raises this for NUL.
                raise ValueError(f"{separator!r} cannot be the separator") from None

    def check_quotes(self) -> None:
        if self.content.count('"') % 2:
            raise ValueError(f"{self.text!r} has an unclosed quote; close or remove it")

    def separator(self) -> str | None:
        """Returns the first comma or semicolon outside quotes, or else a tab."""
        unquoted = re.sub(r'"[^"]*"?', "", self.text)
        found = re.search("[,;]", unquoted) or re.search("\t", unquoted)
        return found[0] if found else None

    def is_title(self) -> bool:
        """Whether this line cannot be a mistyped row."""
        if any(_is_ip(word) or ":" in word.rstrip(":") for word in self.words):
            return False
        if len(self.words) == 1:
            return _heading(self.words[0]) in _HOST_NAMES | _HOST_OR_LABEL_NAMES
        first, *others = [cell for cell in self.cells(self.separator() or ",") if cell]
        return " " in first and not any(value[0].isdigit() for value in (self.words[1], *others))

    @contextmanager
    def in_errors(self) -> Iterator[None]:
        try:
            yield
        except (ValueError, csv.Error) as error:
            raise ValueError(f"seed list, line {self.number}: {error}") from None


@dataclass
class _Header:
    """The header row, with the positions of the columns that matter."""

    line: int
    separator: str
    names: list[str]
    host: int
    port: int | None
    key: int | None

    def row(self, line: _Line) -> _Seed:
        line.check_quotes()
        cells = line.cells(self.separator) + [""] * len(self.names)
        if any(cells[len(self.names) :]):
            raise ValueError(f"{line.text!r} has more columns than the header on line {self.line}; name each column")
        for column in (self.host, self.port):
            if column is not None and not cells[column]:
                raise ValueError(f"{line.text!r} has no value in the column {self.names[column]!r}")
        key = "" if self.key is None else cells[self.key]
        seed = _address(cells[self.host], key) if self.port is None else _seed(cells[self.host], cells[self.port], key)
        if not key and _KEY.search(line.whole):
            raise ValueError(f"the key of {seed[0]} is not in a column named key; rename the column or move the key")
        return seed


def _header(line: _Line, below: list[_Line], separator: str) -> _Header | None:
    names = line.cells(separator)
    if len(names) < 2 or any(re.search(r"^[+0-9]|:", name) for name in names):
        return None

    def columns(known: set[str]) -> list[int]:
        return [column for column, name in enumerate(names) if _heading(name) in known]

    def only(found: list[int], meaning: str) -> int | None:
        if len(found) > 1:
            both = f"{names[found[0]]!r} and {names[found[1]]!r}"
            raise ValueError(f"the columns {both} could both hold the {meaning}; rename or remove one")
        return found[0] if found else None

    hosts, ports = columns(_HOST_NAMES) or columns(_HOST_OR_LABEL_NAMES), columns(_PORT_NAMES)
    if not hosts:
        return None
    first_host = below[0].cells(separator)[hosts[0] : hosts[0] + 1] if below else []
    if not ports and not any(map(_split_address, first_host)):
        return None
    only(hosts, "host")
    return _Header(line.number, separator, names, hosts[0], only(ports, "port"), only(columns(_KEY_NAMES), "key"))


def _find_header(lines: list[_Line], separators: str) -> _Header | None:
    for index, line in enumerate(lines):
        for separator in separators:
            with line.in_errors():
                if header := _header(line, lines[index + 1 :], separator):
                    return header
    return None


def _plain_rows(line: _Line, announced: str | None) -> list[_Seed]:
    """Parses a line of a list without a header: `host,port[,key]`, or any number of `host:port`."""
    # The columns after the key are ignored, so they may hold any text.
    if not re.match(r'([^",]*,){3}', line.text.lstrip(", ")):
        line.check_quotes()
    separator = announced if announced and announced in line.content else line.separator()
    if separator is None or _split_address(line.words[0].rpartition("@")[2]):
        return [_address(word) for word in line.words]
    cells = line.cells(separator)
    while cells and not cells[0]:
        del cells[0]
    if len(cells) < 2:
        raise ValueError(f"{line.text!r} is not `ip,port` or `ip,port,key`")
    return [_seed(*cells[:3])]


def _looks_like_seed(line: _Line, announced: str | None) -> bool:
    try:
        return _is_ip(line.words[0]) or bool(_plain_rows(line, announced))
    except ValueError:
        return False


def _lines(text: str) -> Iterator[_Line]:
    number = 1
    for match in _LINE.finditer(text):
        yield _Line(number, match["content"], match[0])
        number += len(_BREAK.findall(match[0]))


def _check_rows(line: _Line, rows: list[_Seed], header: _Header | None, announced: str | None) -> None:
    """Fails if `line`, which has given `rows`, could mean other seeds."""
    # A spreadsheet's row of sums is also a valid seed.
    if len(rows) == 1 and not rows[0][1] and (host := rows[0][0].rpartition(":")[0]) in _SUM_LABELS:
        separator = header.separator if header else announced or line.separator()
        if separator and host in map(str.lower, line.cells(separator)):
            raise ValueError(
                f"{line.text!r} looks like a row of sums; remove it, or write the host as `{host}.` if it is a seed"
            )
    # Two stray quotes would turn the rows between them into a note.
    for part in line.continuations:
        inner = _Line(line.number, part.replace('"', ""), "")
        try:
            hidden = [header.row(inner)] if header else _plain_rows(inner, announced) if inner.words else []
        except ValueError:
            continue
        if not set(hidden) <= set(rows):
            raise ValueError(
                f"{part!r} looks like a seed, but is inside the quotes that open on this line; "
                "close them, or reword the note"
            )


def _line_seeds(text: str) -> list[_Seed]:
    lines = [line for line in _lines(text) if line.words]
    announced = None
    if lines and (sep := re.fullmatch(r"(?i)sep=(.?)[,;\t]*", lines[0].text.strip('"'))):
        announced = sep[1] or "\t"
        lines = [line for line in lines[1:] if line.has_values(announced)]
    header = _find_header(lines, announced or _SEPARATORS)
    seeds: list[_Seed] = []
    for line in lines:
        known = len(seeds)
        with line.in_errors():
            if header is None:
                try:
                    seeds += _plain_rows(line, announced)
                except ValueError as error:
                    if seeds:
                        raise
                    if not line.is_title():
                        hint = "if this is a title, put # before it; a header must name the columns host and port"
                        raise ValueError(f"{error}; {hint}") from None
            elif line.number < header.line:
                if _looks_like_seed(line, announced):
                    raise ValueError(f"{line.text!r} looks like a seed, but the header is on line {header.line}")
            elif line.cells(header.separator) != header.names:
                seeds.append(header.row(line))
            _check_rows(line, seeds[known:], header, announced)
    return seeds


@dataclass
class _Object:
    """A JSON object. Unlike a dict, it keeps repeated names."""

    fields: list[tuple[str, object]]

    def get(self, *names: str) -> object:
        found = [value for name, value in self.fields if name in names]
        if len(found) > 1:
            raise ValueError(f"duplicate field {names[0]!r} in the seed list")
        return found[0] if found else None

    def in_any_case(self, wanted: str) -> object:
        value = self.get(wanted)
        if value is None:
            value = self.get(wanted, *(name for name, _ in self.fields if name.strip().lower() == wanted.lower()))
        if value is None:
            raise ValueError(f"missing field {wanted!r} in the seed list")
        return value


def _json_seed(item: object) -> _Seed:
    match [item.in_any_case("Host"), item.in_any_case("Port")] if isinstance(item, _Object) else item:
        case str(address):
            return _address(address.strip())
        case [str(host), port]:
            return _seed(host.strip(), str(port).strip())
        case other:
            raise ValueError(f"{other!r} is not an IP address or a host name with a port")


def _strict_json(token: re.Match[str]) -> str:
    """Rewrites what the nodes accept and `json` does not: comments, trailing commas, single quotes and bare names."""
    if token[0] == "#":
        raise ValueError("a comment in JSON starts with //, not with #")
    if token["single"] is not None:
        return '"' + re.sub(r'\\.|"', lambda it: {"\\'": "'", '"': '\\"'}.get(it[0], it[0]), token["single"]) + '"'
    if token["name"]:
        return f'"{token[0]}"'
    return re.sub(r"\S", " ", token[0]) if token["comment"] or token["comma"] else token[0]


def _json_seeds(text: str) -> list[_Seed]:
    items: object = json.loads(_JSON_TOKEN.sub(_strict_json, text), object_pairs_hook=_Object)
    declared = None
    if isinstance(items, _Object):
        declared = items.get("num_seeds")
        exact = items.get(_JSON_NAMES[0])
        items = items.get(*_JSON_NAMES) if exact is None else exact
    if isinstance(items, _Object):
        items = [value for _, value in items.fields]
    if not isinstance(items, list):
        raise ValueError("missing key Seed_addresses in the seed list; expected an array of seeds there")
    if declared is not None and not re.fullmatch(rf"\s*{len(items)}(\.0*)?\s*", str(declared)):
        raise ValueError(f"num_seeds is {declared}, but Seed_addresses lists {len(items)}")
    return [_json_seed(item) for item in items]
