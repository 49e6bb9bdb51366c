"""The client reads a seed list as the nodes do. The tests of the crate coterie-common have every format."""

from nodes import DEADLINE
from support import ClusterTest

import coterie


class SeedListTest(ClusterTest):
    def setUp(self):
        super().setUp()
        self.file = self.nodes.config.with_name("list")
        self.rows = [seed.replace(":", ",") for seed in self.nodes.seeds]

    def assert_joins(self, seeds):
        with coterie.join(seeds=seeds, timeout=DEADLINE) as member:
            self.assertIn(self.watcher.id(), member.view())

    def test_saved_lists_give_the_seeds_of_the_nodes(self):
        for mark, encoding in (("", "utf-8"), ("\ufeff", "utf-8"), ("", "utf-16"), ("\ufeff", "utf-16-be")):
            with self.subTest(mark=mark, encoding=encoding):
                self.file.write_bytes((mark + "\r\n".join(["ip,port", *self.rows])).encode(encoding))
                self.assert_joins(coterie.read_seeds(self.file))
                self.assert_joins(self.file)

    def test_code_page_is_read_only_in_ignored_text(self):
        row = self.rows[0].encode()
        self.file.write_bytes(b"Seeds in Z\xfcrich\r\n" + row + b" # S\xfcd\r\n")
        self.assert_joins(coterie.read_seeds(self.file))
        for content, cause in (
            (row.replace(b",", b",\xa0"), "is not a port"),
            (self.rows[0].encode("utf-16-le"), "without a byte order mark"),
        ):
            self.file.write_bytes(content)
            with self.assertRaisesRegex(ValueError, cause):
                self.assert_joins(coterie.read_seeds(self.file))

    def test_deep_nesting_is_rejected(self):
        for depth in (400, 3000, 200_000):
            for text in ("[" * depth, "[[" + '{"a":' * depth + "1" + "}" * depth + "]]"):
                with self.subTest(depth=depth), self.assertRaises(ValueError):
                    self.assert_joins([text])

    def test_columns_after_the_key_are_ignored(self):
        self.assert_joins([f"{self.rows[0]},,north", f'{self.rows[1]},,19" rack'])
