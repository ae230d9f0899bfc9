"""Changes of training pictures that leave their label as it is."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from torch import Tensor


def crop_and_flip(x: "Tensor", padding: int = 4) -> "Tensor":
    """Each picture of x (b, c, h, w) moved by up to `padding` pixels each way, with black at the
    edge, and every other one mirrored (He et al., CVPR 2016, section 4.2).

    Draws from torch's global generator.

    x: a batch of pictures.
    padding: the largest shift, in pixels.
    """
    import torch

    count, _, height, width = x.shape
    padded = torch.nn.functional.pad(x, [padding] * 4)
    top, left = torch.randint(2 * padding + 1, (2, count, 1))
    rows, columns = top + torch.arange(height), left + torch.arange(width)
    columns = torch.where(torch.rand(count, 1) < 0.5, columns.flip(1), columns)
    picked = padded[torch.arange(count)[:, None, None], :, rows[:, :, None], columns[:, None]]
    return picked.permute(0, 3, 1, 2)
