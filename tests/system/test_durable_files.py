"""What a failed or killed write leaves behind."""

import pytest

from flame.system.durable_files import replacing, replacing_durably


def fail_in_a_folder(path):
    with replacing(path) as aside:
        aside.mkdir()
        (aside / "weights").write_text("half")
        raise OSError("the disk is full")


def fail_in_a_file(path):
    with replacing_durably(path) as aside:
        aside.write_text("half")
        raise OSError("the disk is full")


def test_a_folder_gets_its_name_only_when_it_is_whole(tmp_path):
    with replacing(tmp_path / "model") as aside:
        aside.mkdir()
        (aside / "weights").write_text("new")
        assert not (tmp_path / "model").exists()
    assert [*tmp_path.iterdir()] == [tmp_path / "model"]
    assert (tmp_path / "model" / "weights").read_text() == "new"


def test_a_folder_that_fails_halfway_is_removed(tmp_path):
    with pytest.raises(OSError, match="full"):
        fail_in_a_folder(tmp_path / "model")
    assert not [*tmp_path.iterdir()]


def test_failed_writes_of_a_checkpoint_keep_the_old_one_and_dont_pile_up(tmp_path):
    checkpoint = tmp_path / "checkpoint"
    checkpoint.write_text("old")
    for _ in range(3):
        with pytest.raises(OSError, match="full"):
            fail_in_a_file(checkpoint)
    assert (checkpoint.read_text(), len([*tmp_path.iterdir()])) == ("old", 2)
    with replacing_durably(checkpoint) as aside:
        aside.write_text("new")
    assert (checkpoint.read_text(), [*tmp_path.iterdir()]) == ("new", [checkpoint])
