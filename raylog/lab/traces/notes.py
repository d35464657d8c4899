"""Collects the sentences in which the reader explains how it has interpreted a trace."""


class Notes:
    """A note is also a warning if it reports a guess on which the trace's total depends.

    A warning says how to settle the guess. A choice that the user has made is never a warning.
    """

    def __init__(self) -> None:
        self._is_warning: dict[str, bool] = {}

    def add(self, text: str, *, is_warning: bool = False) -> None:
        self._is_warning[text] = is_warning or self._is_warning.get(text, False)

    def warn(self, text: str) -> None:
        self.add(text, is_warning=True)

    @property
    def texts(self) -> tuple[str, ...]:
        return tuple(self._is_warning)

    @property
    def warnings(self) -> tuple[str, ...]:
        return tuple(text for text, is_warning in self._is_warning.items() if is_warning)
