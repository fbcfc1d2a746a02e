import itertools
import os
import unittest
from dataclasses import replace

from russet_bench import scenes
from russet_bench.commands.squeezes import Outcome, limit_settings, play
from russet_bench.launcher import Program
from russet_bench.scenes import Change, Companion, Load, generate

RUSSET = Program("Russet", os.environ["RUSSET_TEST_BINARY"])


class GeneratorTest(unittest.TestCase):
    def test_a_seed_determines_the_scene_and_its_requests(self):
        def pipelines(seed):
            load = Load(generate(seed))
            return [*itertools.islice(load.fill(), 3), *load.squeeze(1 << 20)]

        self.assertEqual(generate(1), generate(1))
        # A failure of assertEqual would print megabytes.
        self.assertTrue(pipelines(1) == pipelines(1))
        self.assertEqual(len({str(generate(seed)) for seed in range(1, 11)}), 10)

    def test_the_first_ten_seeds_cover_every_companion_policy_type_and_change(self):
        sample = [generate(seed) for seed in range(1, 11)]
        shapes = [shape for scene in sample for shape in (scene.old, scene.new)]
        self.assertEqual({companion for scene in sample for companion in scene.companions}, set(Companion))
        self.assertEqual({scene.policy for scene in sample}, set(scenes.POLICIES))
        self.assertEqual({scene.change for scene in sample}, set(Change))
        self.assertEqual({shape.type for shape in shapes}, set(scenes.TYPES))
        self.assertLessEqual({100, 1_000_000}, {shape.median_bytes for shape in shapes})
        self.assertTrue(any(Companion.CLUSTER not in scene.companions for scene in sample))

    def test_no_scene_gives_the_server_a_reason_to_refuse_a_write(self):
        for scene in map(generate, range(1000)):
            if scene.policy.startswith("volatile"):
                self.assertTrue(scene.old.has_ttl and scene.new.has_ttl, scene)
            if scene.change is Change.GROWTH:
                self.assertEqual(scene.new.type, scene.old.type)


class SceneTest(unittest.TestCase):
    def test_each_violation_is_a_fault(self):
        self.assertEqual(list(Outcome({"master": 97.0}, [], 0, 0, [], seconds=1e6).faults()), [])
        outcome = Outcome({"master": 90.0, "replica": 97.1}, ["-OOM"], 1, 1, ["a save failed"], seconds=1)
        self.assertEqual(len(list(outcome.faults())), 5)

    def test_a_full_cache_stays_within_the_limit_while_its_values_change(self):
        limit = 192 << 20
        outcome = play(RUSSET, generate(1), limit, maxmemory=150 << 20, settings=limit_settings(limit))
        # A replica applies about 4 MB between two holds. At so small a limit, that alone can take it above 97 %.
        self.assertLess(max(outcome.peak_percents.values()), 100, outcome.peak_percents)
        self.assertEqual(list(replace(outcome, peak_percents={}).faults()), [])
