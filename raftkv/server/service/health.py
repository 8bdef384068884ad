"""gRPC's Health service as in etcd 3.5: only the server as a whole (the empty name) is known."""

import asyncio
from collections.abc import AsyncGenerator

from raftkv.errors import UnknownService
from raftkv.schema.health import HealthCheckRequest, HealthCheckResponse, ServingStatus


async def check(request: HealthCheckRequest) -> HealthCheckResponse:
    """Report that the server is serving. Raises UnknownService for a non-empty name."""
    if request.service:
        raise UnknownService(request.service)
    return HealthCheckResponse(ServingStatus.SERVING)


async def watch(request: HealthCheckRequest) -> AsyncGenerator[HealthCheckResponse]:
    """Yield the status once, then keep the stream open: the status never changes."""
    yield HealthCheckResponse(ServingStatus.SERVICE_UNKNOWN if request.service else ServingStatus.SERVING)
    await asyncio.get_running_loop().create_future()
