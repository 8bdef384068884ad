"""Transactions: conditions, and two lists of operations of which one runs atomically."""

from typing import Self

from raftkv.client.arguments import instance
from raftkv.client.http import Http
from raftkv.client.results import Committed, committed
from raftkv.schema.kv import Compare, RequestOp, TxnRequest, TxnResponse

_CONDITION = "a comparison such as compare.exists(key)"


class Txn:
    """A transaction builder: ``await client.txn().when(...).then(...).otherwise(...).commit()``."""

    def __init__(self, http: Http) -> None:
        self._http = http
        self._request = TxnRequest()

    def when(self, *guards: Compare) -> Self:
        """Add conditions from ``compare``. The transaction succeeds if all of them hold."""
        self._request.compare += [instance("each condition", one, Compare, _CONDITION) for one in guards]
        return self

    def then(self, *ops: RequestOp) -> Self:
        """Add operations from ``ops`` to run if all conditions hold."""
        self._request.success += _operations(ops)
        return self

    def otherwise(self, *ops: RequestOp) -> Self:
        """Add operations to run if a condition fails."""
        self._request.failure += _operations(ops)
        return self

    def as_op(self) -> RequestOp:
        """Return this transaction as an operation, to nest it in another."""
        return RequestOp(request_txn=self._request)

    async def commit(self) -> Committed:
        """Execute the transaction. Unless it only reads, this may raise OutcomeUnknown."""
        ops = [*self._request.success, *self._request.failure]
        only_reads = all(op.request_range is not None for op in ops)
        reply = await self._http.call("/v3/kv/txn", self._request, TxnResponse, repeatable=only_reads)
        return committed(reply)


def _operations(ops: tuple[RequestOp, ...]) -> list[RequestOp]:
    return [instance("each operation", op, RequestOp, "made by raftkv.client.ops or as_op()") for op in ops]
