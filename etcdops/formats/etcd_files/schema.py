"""Declares protobuf messages for Google's library, which reads them in C.

It is for the few messages of which a WAL has millions: it reads them in a third of the
time that protobuf.py needs, but takes 30 ms to load.
"""

from __future__ import annotations

from inspect import get_annotations
from typing import TYPE_CHECKING, Any, NamedTuple, Self, TypeVar, cast, get_args

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.message import DecodeError

__all__ = ["DecodeError", "Message", "field", "protobuf_message"]

T = TypeVar("T")
_TYPES = {int: FieldDescriptorProto.TYPE_UINT64, bytes: FieldDescriptorProto.TYPE_BYTES}
_POOL = descriptor_pool.DescriptorPool()


class Message:
    """What the library gives each message. A field that is not there is 0 or empty."""

    if TYPE_CHECKING:

        def __init__(self, **fields: object) -> None:
            """A field that is None is not set."""

        @classmethod
        def FromString(cls, data: bytes | bytearray) -> Self:
            """``DecodeError`` if ``data`` is no protobuf."""

        def WhichOneof(self, name: str) -> str | None: ...

        def SerializeToString(self) -> bytes: ...

        def DiscardUnknownFields(self) -> None: ...

        def ByteSize(self) -> int: ...


class _Field(NamedTuple):
    number: int
    is_kind: bool


def field(number: int, *, is_kind: bool = False) -> Any:
    """A message has only one of the fields with ``is_kind``, and ``WhichOneof("kind")``
    tells which."""
    return _Field(number, is_kind)


def protobuf_message(declaration: type[T]) -> type[T]:
    """The library's class for a class with lines such as ``key: bytes = field(1)``.

    A field is an int, bytes, another declared message, or a list of those messages.
    """
    name = declaration.__name__
    file = FileDescriptorProto(name=name)
    message = file.message_type.add(name=name)
    for attribute, annotation in get_annotations(declaration, eval_str=True).items():
        number, is_kind = getattr(declaration, attribute)
        new = message.field.add(name=attribute, number=number)
        (type_,) = get_args(annotation) or (annotation,)
        new.label = new.LABEL_OPTIONAL if type_ is annotation else new.LABEL_REPEATED
        if type_ in _TYPES:
            new.type = _TYPES[type_]
        else:
            new.type = new.TYPE_MESSAGE
            new.type_name = f".{type_.__name__}"
            if type_.__name__ not in file.dependency:
                file.dependency.append(type_.__name__)
        if is_kind:
            new.oneof_index = 0
    if any(descriptor.HasField("oneof_index") for descriptor in message.field):
        message.oneof_decl.add(name="kind")
    _POOL.Add(file)
    built = message_factory.GetMessageClass(_POOL.FindMessageTypeByName(name))
    return cast("type[T]", built)
