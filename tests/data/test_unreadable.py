"""Data that may not be read are refused, and never left out."""

import pytest
from PIL import Image

from flame.config.fleet.link_traces import read_traces
from flame.config.fleet.wan import Wan
from flame.data.images.folder_reader import names_in
from flame.data.pictures import read_folder
from flame.data.train_test_files import files_of
from tests.cli.fixtures import inaccessible  # noqa: F401
from tests.platforms import needs_links
from tests.refusals import assert_refused


@pytest.fixture
def pets(tmp_path):
    for name in ("cat", "dog", "lost+found"):
        (tmp_path / name).mkdir()
        Image.new("RGB", (2, 2)).save(tmp_path / name / "1.png")
    return tmp_path


@pytest.mark.parametrize("read", [read_folder, names_in])
def test_a_class_of_pictures(inaccessible, pets, read):  # noqa: F811
    inaccessible(pets / "lost+found")
    assert len(read_folder(pets)[1]) == 2
    inaccessible(pets / "dog")
    assert_refused(lambda: read(pets), "dog", "Permission denied")


@pytest.mark.parametrize(
    "read", [files_of, lambda file: read_traces(Wan(up_trace=str(file)), "up")]
)
def test_a_file_in_a_closed_folder(inaccessible, tmp_path, read):  # noqa: F811
    (file := tmp_path / "rows.csv").write_text("1,2\n")
    inaccessible(tmp_path)
    assert_refused(lambda: read(file), "rows.csv", "Permission denied")


@needs_links
def test_linked_pictures_count_once_or_are_refused(pets, tmp_path_factory):
    Image.new("RGB", (2, 2)).save((more := tmp_path_factory.mktemp("more")) / "2.png")
    for link, target in {"cat/more": more, "cat/loop": pets, "dog/same": pets / "dog"}.items():
        (pets / link).symlink_to(target)
    assert read_folder(pets)[1].tolist() == [0, 0, 1]
    (pets / "bird").symlink_to(pets / "unmounted")
    assert_refused(lambda: read_folder(pets), "bird", "doesn't exist")
