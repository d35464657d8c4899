"""An aiobotocore session whose clients fully verify the server's TLS certificate, and never follow a redirect unsigned.

aiobotocore 2.25 uses botocore's TLS context, which leaves the host name check to urllib3, but sends requests with
aiohttp. So it accepts a certificate for any host. Behind a proxy, it does not verify the certificate at all.

It also lets aiohttp follow redirects, which drops the signature. botocore must see the redirect instead, so that it can
sign the request again for the bucket's region.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from ssl import SSLContext
from typing import Any

from aiobotocore.config import AioConfig
from aiobotocore.httpsession import AIOHTTPSession
from aiobotocore.session import AioSession
from aiohttp import ClientError, ClientHttpProxyError, ClientResponse, ClientSession, ClientSSLError
from botocore.exceptions import HTTPClientError, ProxyConnectionError, SSLError
from botocore.httpsession import mask_proxy_url
from yarl import URL


@dataclass(frozen=True, slots=True)
class Route:
    """The connections and the proxy that a client uses for one host."""

    connections: ClientSession
    proxy: str | None
    proxy_headers: Mapping[str, str]

    async def request(self, method: str, url: URL, headers: Mapping[str, str], body: object) -> ClientResponse:
        """Send a request, and return the response with its body unread. Raises only the errors of aiohttp, botocore
        and the network."""
        try:
            return await self.connections.request(
                method,
                url,
                headers=headers,
                data=body,
                allow_redirects=False,
                proxy=self.proxy,
                proxy_headers=self.proxy_headers,
            )
        except ClientSSLError as error:
            raise SSLError(endpoint_url=str(url), error=error) from error
        except ClientHttpProxyError as error:  # its message has the proxy's password
            raise ProxyConnectionError(proxy_url=mask_proxy_url(self.proxy), error=error) from error
        except ClientError, OSError:
            raise
        except Exception as error:  # such as the event loop's error for a transport that has just closed
            raise HTTPClientError(error=error) from error


@dataclass(frozen=True, slots=True)
class _AsSigned:
    """Stands in for aiohttp's session in aiobotocore's ``send``, so that a request arrives as botocore signed it:
    with the host in lower case, and without being redirected."""

    connections: ClientSession

    def request(self, method: str, url: URL, **kwargs: Any) -> Any:
        if url.raw_host and url.raw_host != url.raw_host.lower():
            url = url.with_host(url.raw_host.lower())
        kwargs["allow_redirects"] = False
        return self.connections.request(method, url, **kwargs)


class HttpSession(AIOHTTPSession):  # type: ignore[misc]
    async def route_to(self, url: URL) -> Route:
        """Return the route that ``send`` would look up for each request to the URL's host."""
        proxy = self._proxy_config.proxy_url_for(str(url))
        return Route(await super()._get_session(proxy), proxy, self._proxy_config.proxy_headers_for(str(url)))

    async def _get_session(self, proxy_url: str | None) -> _AsSigned:
        return _AsSigned(await super()._get_session(proxy_url))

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
        # botocore's timeouts of a minute would let one silent connection delay a renewal for too long.
        verifying = AioConfig(connect_timeout=5, read_timeout=15).merge(config or AioConfig())
        verifying.http_session_cls = HttpSession
        return super().create_client(*args, config=verifying, **kwargs)
