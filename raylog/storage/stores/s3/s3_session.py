"""An aiobotocore session whose clients fully verify the server's TLS certificate.

aiobotocore 2.25 uses botocore's TLS context, which leaves the host name check to urllib3, but sends requests with
aiohttp. So it accepts a certificate for any host. Behind a proxy, it does not verify the certificate at all.
"""

from ssl import SSLContext
from typing import Any

from aiobotocore.config import AioConfig
from aiobotocore.httpsession import AIOHTTPSession
from aiobotocore.session import AioSession


class _VerifyingHttpSession(AIOHTTPSession):  # type: ignore[misc]
    def _get_ssl_context(self) -> SSLContext:
        context: SSLContext = super()._get_ssl_context()
        context.check_hostname = True
        return context

    def _setup_proxy_ssl_context(self, proxy_url: str) -> SSLContext:
        return super()._setup_proxy_ssl_context(proxy_url) or self._get_ssl_context()


class VerifyingSession(AioSession):  # type: ignore[misc]
    """An aiobotocore session whose clients verify the server's TLS certificate and host name. This applies both to the
    S3 client and to the clients that fetch credentials, such as the one for STS."""

    def create_client(self, *args: Any, config: Any = None, **kwargs: Any) -> Any:
        verifying = AioConfig().merge(config or AioConfig())
        verifying.http_session_cls = _VerifyingHttpSession
        return super().create_client(*args, config=verifying, **kwargs)
