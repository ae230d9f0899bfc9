from torch import nn


def dense(widths, activation):
    inner, last = widths
    return nn.Sequential(nn.Linear(64, inner), activation, nn.Linear(inner, last))
