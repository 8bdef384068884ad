"""gRPC's health service as etcd 3.5 has it: the server as a whole serves, and it knows no other names."""

import asyncio
from collections.abc import AsyncGenerator

from raftkv.errors import UnknownService
from raftkv.schema.health import HealthCheckRequest, HealthCheckResponse, ServingStatus


async def check(request: HealthCheckRequest) -> HealthCheckResponse:
    """Say that the server serves. Raises UnknownService for any name."""
    if request.service:
        raise UnknownService(request.service)
    return HealthCheckResponse(ServingStatus.SERVING)


async def watch(request: HealthCheckRequest) -> AsyncGenerator[HealthCheckResponse, None]:
    """Say so once, and again whenever it changes: it does not."""
    yield HealthCheckResponse(ServingStatus.SERVICE_UNKNOWN if request.service else ServingStatus.SERVING)
    await asyncio.get_running_loop().create_future()
