"""Messages of gRPC's health checking protocol (grpc.health.v1)."""

from enum import IntEnum

from raftkv.schema.base import enum, message_class, string


class ServingStatus(IntEnum):
    """HealthCheckResponse.ServingStatus."""

    UNKNOWN = 0
    SERVING = 1
    NOT_SERVING = 2
    SERVICE_UNKNOWN = 3


@message_class
class HealthCheckRequest:
    """Check the health of one service, or of the whole server if ``service`` is empty."""

    service: str = string(1)


@message_class
class HealthCheckResponse:
    """The serving status."""

    status: int = enum(1, ServingStatus)
