"""`flame.Task`: the base class for a user's own model and data."""

from collections.abc import Mapping, Sequence
from inspect import isfunction
from typing import Any, ClassVar, Literal

from flame.policies.policy import Policy
from flame.tasks.task import OpenTask, Setting


class Task(Policy):
    """Your own model and data. Define `model`, `train` and `test`; the rest has defaults.

        class Digits(flame.Task):
            hidden: int = 32  # a setting: `task: {type: my_digits:Digits, hidden: 64}`

            def model(self):
                hidden = nn.Linear(64, self.hidden)
                return nn.Sequential(nn.Flatten(), hidden, nn.ReLU(), nn.Linear(self.hidden, 10))

            def train(self):
                return x, y

            def test(self):
                return x, y

    Data are arrays or tensors (x, y) with a row per sample, a dataset of torch or Hugging Face, or
    a loader. Datasets are read a batch at a time. Pictures may stay bytes (uint8): the model gets
    all bytes with four axes divided by 255. The generators of Python, NumPy and torch are seeded
    for each call, and alike for `train` and `test`. docs/tasks.md has the details.

    autocast: run the model under `torch.autocast` with this dtype. `float16` also scales the loss.
        It also applies when an algorithm calls the model, a part of it, or a copy.
    """

    autocast: Literal["bfloat16", "float16"] | None = None
    shared_buffers: ClassVar[tuple[str, ...]] = ()
    """Buffers, frozen parameters or modules of them that are sent and merged, beside those that
    the first training steps change. List those that change later, or lie in frozen parts of more
    than 256 MiB. Batch norm's `num_batches_tracked` stays 0 unless it is listed, so with
    `momentum=None` the statistics begin anew in each job.
    """
    reset_attributes: ClassVar[tuple[str, ...]] = ()
    """Attributes of the model that training changes, and that are meant to have their first value
    whenever a client starts, such as the hidden state of a recurrent network.
    """

    # Declarations. flame infers what a task leaves out. They have no values here, so that a task
    # may also make one of them a setting.
    prediction_output: ClassVar[int | str | tuple[int | str, ...]]
    """The position or name of the predictions among several outputs; a tuple for nested ones."""
    output_kind: ClassVar[Literal["logits", "probabilities"]]
    """What the predictions hold. Logarithms of probabilities are logits."""
    label_kind: ClassVar[Literal["classes", "next_token", "binary", "values"]]
    """One class for each position or for the next, yes or no for each output, or a regression."""
    ignored_label: ClassVar[float]
    """The label that doesn't count, beside -100. With -100 itself, all others are scored."""
    class_axis: ClassVar[int]
    """The axis of the predictions that has the classes."""
    loss_reduction: ClassVar[Literal["mean", "sum"]]
    """How the task's loss of a batch comes from those of its samples."""
    scale_bytes: ClassVar[bool]
    """Whether inputs of bytes with four axes are divided by 255. If not, the model gets the bytes,
    or floats with their values if it fails on bytes. Without this line flame divides, but refuses
    bytes of only 0 and 1, pictures that differ by less than 1/30 at the first layer with weights,
    and bytes in training, the test or other scored rows beside normalised floats in another."""
    lower_is_better: ClassVar[bool | Mapping[str, bool]]
    """Whether the score is an error, so that tuning, targets, peaks and stalls look for less. A
    dict says it of each metric that it names. By default, a score is an error if its name ends in
    a word such as `mae`, `loss` or `error`, or in that and `rate`."""
    data_version: ClassVar[str | int]
    """Stands for lazy data that are too large to hash. Change it whenever they change."""

    validation: ClassVar[Any]
    """Define `validation(self)` to return samples for tuning, in any form that `test` may have."""

    def model(self) -> Any:
        """Return a `torch.nn.Module` that maps inputs x (b, ...) to outputs (b, ...).

        It may return a tuple or a mapping, and may compute its own loss from `labels`.

        Parameters may be tied, lazy or sparse. They may have 16 bits, though the server's copy has
        at least 32. A detector may return a dict of losses in training mode, and predictions in
        evaluation mode. flame then trains on the sum of the losses, and gives the predictions to
        `metrics`. That is tested only on a stand-in.

        Buffers of floats are merged by their mean, and integer ones take the value of the largest
        client. Under any other `aggregate` than the mean, floats take their median, and integers
        the lower one. `aggregate: dp` protects no buffer, and refuses all but integers that the
        outputs don't depend on. Forward gradients and `backprop` keep the model in evaluation mode,
        so they send none.
        """
        raise NotImplementedError

    def train(self) -> Any:
        """Return the training samples of all clients.

        With `x, y, {"writer": writers}`, `partition: {type: column, by: writer}` splits them by
        writer.

        A `DataLoader` keeps its `collate_fn` and its workers, but flame chooses the order and the
        batch size. A generator or an `IterableDataset` is read once. If the model or the loss
        rejects a type, the data become float32, and labels and ids int64.

        All data frames get the column order of the training data, or of client 0 on each host that
        has its data. Frames that share only some names are refused, and those that share none are
        matched by position.

        The `train_mask`, `val_mask` and `test_mask` of a graph select the nodes that are trained on
        and scored. Your own loss or metrics get all labels, and are refused if they use those of
        the other split.
        """
        raise NotImplementedError

    def test(self) -> Any:
        """Return the samples for evaluation.

        A run is refused if more than a fifth of its test or validation rows equal a row that occurs
        once in training, unless they are the whole training set. Of a dataset that isn't in memory,
        512 rows are compared. If it is as long as the training set, it may be all of that, so flame
        then only warns.
        """
        raise NotImplementedError

    def clients(self, count: int) -> Sequence[Any] | None:
        """Return the row numbers of each of `count` clients, if the data have owners; None to use
        `partition`.

        Masks work too, and so does a dict. Its keys go by their numbers if they differ only in
        those, as `site_2` and `site_10` do. Others keep their order.
        """
        return None

    def client_train(self, client: int) -> Any:
        """Return the training samples of one client, counted from 0. This replaces `train`."""
        raise NotImplementedError

    def client_test(self, client: int) -> Any:
        """Return the samples on which the model of one client is scored (`held_out`).

        Without `test`, the shared model is evaluated on those of all clients.
        """
        raise NotImplementedError

    def client_size(self, client: int) -> int | None:
        """Return the length of `client_train(client)`, so that only its own process opens it."""
        return None

    def collate(self, samples: list[Any]) -> Any:
        """Return a batch of these samples: (x, y), or a mapping. By default they are stacked."""
        from torch.utils.data import default_collate

        return default_collate(samples)

    def augment(self, x: Any) -> Any:
        """Change the inputs (b, ...) of a training step at random, for example with
        `flame.data.crop_and_flip`.

        By default they are unchanged. Use the global generators of torch or NumPy, which are seeded
        for each piece of work. To change the labels too, as MixUp or the flip of a mask does,
        define `augment(self, x, y)`, and return both.

        It gets the batch as you have stored it. If it turns bytes into floats, divide them by 255,
        unless the task has `scale_bytes = False`.
        """
        return x

    def loss(self, outputs: Any, y: Any) -> Any:
        """Return the loss (b,) of each sample, or that of the batch. Without labels, y is x.

        Default: the model's own; else cross-entropy, or the squared error for a regression.

        If this is the loss of the batch, selectors such as Oort use it for every sample. The test
        loss is reported per sample. A loss that compares the samples of a batch, such as a
        contrastive one, is averaged over the batches, and so depends on `eval.batch_size`.

        outputs: what the model has returned.
        y: the labels.
        """
        from flame.tasks.pytorch.evaluation.default_metrics import default_loss

        return default_loss(outputs, y)

    def metrics(self, outputs: Any, y: Any) -> Mapping[str, float | None]:
        """Return metrics of the outputs (n, ...) for the whole test set, by name. The first is the
        score; higher is better, unless `lower_is_better` or a name such as `mae` says otherwise.

        Default: accuracy, Matthews' coefficient and recall per class; for a regression r2, rmse and
            mae.

        With several outputs, `r2` weighs each by its variance. A task with several labels for each
        sample has only the pooled `f1`. Call `super().metrics(outputs, y)` to keep `macro_f1`,
        `macro_precision` and `balanced_accuracy`.

        A metric with a value for each class gets the columns `name_0`, `name_1` and so on. If the
        first one has a value for each sample, the score is their mean. A metric with the name of
        one of flame's columns gets a prefix, as in `task_loss` and `task_time`. So does one named
        `*` or `^...$`.

        outputs: what the model has returned.
        y: the labels.
        """
        from flame.tasks.pytorch.evaluation.default_metrics import default_metrics

        return default_metrics(outputs, y)

    def meters(self) -> Mapping[str, Any]:
        """Return metrics of torchmetrics by name, the score first. This replaces `metrics`.

        They are updated a batch at a time, so the outputs aren't kept.
        """
        raise NotImplementedError

    @classmethod
    def _functions_to_write(cls) -> tuple[str, ...]:
        own = (name for name, value in vars(Task).items() if isfunction(value))
        return (*(name for name in own if name[0] != "_" and name != "open"), "validation")

    def open(self, setting: Setting) -> OpenTask:
        """Load data and model. Raises ConfigError if something is missing or doesn't match."""
        from flame.tasks.pytorch.user_calls import UserTask
        from flame.tasks.pytorch.user_module_task import OpenModule

        return OpenModule(UserTask(self, Task), setting)
