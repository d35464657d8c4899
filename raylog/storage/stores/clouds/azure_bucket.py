"""A container of Azure Blob Storage: ``az://container/prefix``."""

import logging
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar
from urllib.parse import urlencode, urlsplit

from azure.core.exceptions import AzureError, ClientAuthenticationError
from azure.identity import DefaultAzureCredential

from raylog.model.errors import InvalidError, RefusedError, RetryError
from raylog.storage.stores.clouds.azure_account import AzureAccount
from raylog.storage.stores.clouds.cloud_bucket import (
    CloudBucket,
    CredentialProvider,
    Remedies,
    Secrets,
    StaticCredentials,
)
from raylog.storage.stores.renewal import Credential, is_transient_status, one_line

if TYPE_CHECKING:
    from obstore.store import AzureStore


_SCOPE = "https://storage.azure.com/.default"
_AZURE_HOST = re.compile(r"\.blob\.(core\.(windows\.net|usgovcloudapi\.net|chinacloudapi\.cn)|storage\.azure\.net)$")
_HELP = " To mitigate this issue"
logging.getLogger("azure.identity").setLevel(logging.ERROR)  # the error below says the same


class AzureCredentials(CredentialProvider):
    """Obtains tokens from Microsoft Entra ID, using workload identity on AKS, a managed identity, a service principal
    in the environment, or the user's 'az login'."""

    def __init__(self, url: str) -> None:
        super().__init__()
        self._url = url
        self._has_worked = False
        self._asked_entra = False
        self._status: int | None = None
        """The HTTP status of this fetch's last request: 0 if it got no response, and None if there was no request."""
        # The library raises the same exception for an outage, a rejection and missing credentials.
        self._found = DefaultAzureCredential(raw_request_hook=self._note_request, raw_response_hook=self._note_response)

    def fetch_credential(self) -> Credential[Secrets]:
        self._status = None
        try:
            token = self._found.get_token_info(_SCOPE)
        except AzureError as error:
            raise self._own_error(error) from error
        self._has_worked = True
        return Credential(secret={"token": token.token}, expires_at_s=token.expires_on, refresh_at_s=token.refresh_on)

    def _note_request(self, request: Any) -> None:
        self._status = 0
        self._asked_entra = request.http_request.url.startswith("https:")  # the metadata service has no TLS

    def _note_response(self, response: Any) -> None:
        self._status = response.http_response.status_code

    def _own_error(self, error: AzureError) -> RetryError | RefusedError:
        reason = one_line(error).partition(_HELP)[0].rstrip(".")
        # A metadata service that has never responded means that this machine is not on Azure.
        is_silent = self._status == 0 and (self._asked_entra or self._has_worked)
        if not isinstance(error, ClientAuthenticationError) or is_silent or is_transient_status(self._status or 0):
            return RetryError(f"Azure's authentication service is unavailable: {reason}.")
        if self._status and self._asked_entra:
            return RefusedError(
                f"Microsoft Entra ID rejects the credentials for {self._url}: check the identity's client ID, and its "
                f"federated credential or secret ({reason})."
            )
        return RefusedError(
            f"There are no Azure credentials for {self._url}: run 'az login', give this machine a managed identity, or "
            f"set AZURE_STORAGE_CONNECTION_STRING ({reason})."
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class AzureBucket(CloudBucket):
    account: AzureAccount

    scheme: ClassVar[str] = "az"
    is_sorted: ClassVar[bool] = False
    """Accounts with a hierarchical namespace list a folder's content before other names that share its prefix."""
    deletes_many: ClassVar[bool] = True

    @property
    def can_list_after(self) -> bool:
        """Whether a listing can start at a given key, using Azure's ``startFrom`` parameter.

        This is true only for Azure's own endpoints. The Azurite emulator does not support the parameter, and OneLake
        has responded to it with empty listings (https://github.com/apache/arrow-rs-object-store/issues/695).
        """
        return self.endpoint is None or _AZURE_HOST.search(urlsplit(self.endpoint).hostname or "") is not None

    @property
    def address(self) -> str:
        return self.endpoint or f"https://{self.account.name}.blob.core.windows.net"

    @property
    def url_with_options(self) -> str:
        options = {"account": self.account.name} | ({"endpoint": self.endpoint} if self.endpoint else {})
        return f"{self.url}?{urlencode(options, safe=':/')}"

    @property
    def remedies(self) -> Remedies:
        return Remedies(
            missing=f"the account {self.account.name} has no container {self.name}: create it first, or correct the "
            "URL",
            denied=f"access to {self.name}/{self.root}* is denied: the credentials need the role Storage Blob Data "
            "Contributor there",
            unknown="authentication failed: check AZURE_STORAGE_KEY or AZURE_STORAGE_CONNECTION_STRING, or run 'az "
            "login'",
        )

    def login(self) -> CredentialProvider:
        if self.account.key:
            return StaticCredentials(access_key=self.account.key)
        if self.account.sas_token:
            return StaticCredentials(sas_token=self.account.sas_token)
        if not self.has_tls:
            raise InvalidError(
                f"The endpoint of {self.url} has no TLS, and access tokens are never sent unencrypted: set "
                "AZURE_STORAGE_CONNECTION_STRING with the account's key."
            )

        return AzureCredentials(self.url)

    def connect(self, login: CredentialProvider) -> AzureStore:
        from obstore.store import AzureStore

        return AzureStore(
            self.name,
            config={
                "account_name": self.account.name,
                "endpoint": self.address,
                "use_emulator": False,
                "skip_signature": False,
            },
            credential_provider=login,
            **self.client_settings,
        )
