"""Every view with the epochs of 16 digits that follow a restore. Needs `cargo build`."""

from test_views import ViewsCase

FIRST_EPOCH = 8_999_999_999_999_990
LONG = r"[89]\d{15}"

# Returns the width of the first event's text, as a share of its row.
TEXT_SHARE = """
const row = document.querySelector('#panel li:not(:has(> button))');
return (row.getBoundingClientRect().right - row.querySelector('.what').getBoundingClientRect().left) / row.offsetWidth;
"""

# Returns the epochs that are wider than their cell.
BROKEN_EPOCHS = """
return [...document.querySelectorAll('.epoch')].filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.title);
"""


class EpochsTest(ViewsCase):
    def test_long_epochs_fit_every_view(self):
        self.start_seed("--first-epoch", FIRST_EPOCH)
        work = ("--campaign", "cron", "--shard-group", "jobs:4", "--service", "web:8000")
        for name in ("first", "second"):
            self.start_peer(name, "a", *work)
        self.visit("")
        self.expect("#agreement", "^3 of 3 nodes agree")
        self.nodes["first"].kill()
        self.expect("#panel li.died", r"^\d{4} \S+ first died")
        self.expect("#elections", f"second leads with fencing token {LONG}")
        self.assertRegex(self.browser.all("#panel li .epoch")[0].get_attribute("title"), f"^epoch {LONG}$")
        self.assert_readable("epochs")
        self.open_tab("events")
        self.assertGreater(self.browser.execute_script(TEXT_SHARE), 0.55)

        self.browser.all("#panel li.died > button")[0].click()
        self.expect("#panel", f"at epoch {LONG}")
        self.assert_view_readable("epochs-death")
        [member], [seed] = self.get("members"), self.get("seeds")["seeds"]
        self.browser.execute_script("location.hash = arguments[0]", f"#epoch={member['incarnation']}")
        self.expect("#epoch", f"^epoch {member['incarnation']}$")
        self.assert_view_readable("epochs-past")

        views = ["history", "services/web", "elections", "elections/cron", "shard-groups/jobs?shard=0"]
        for number, path in enumerate([*views, f"members/{member['address']}", f"seeds/{seed['seed']}"]):
            self.expect_view(path, LONG)
            self.assert_view_readable(f"epochs-{number}")
            self.assertEqual(self.browser.execute_script(BROKEN_EPOCHS), [], path)
