import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.iceberg.TestTables;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

/** Serves a REST catalog on a free port of this machine, which it prints. */
final class RestCatalog {
  public static void main(String[] arguments) throws Exception {
    var catalog = new JdbcCatalog();
    catalog.initialize(
        "rest",
        Map.of(
            "uri", "jdbc:sqlite:file::memory:?cache=shared",
            "warehouse", arguments[0],
            "clients", "1", // SQLite fails concurrent writes to a shared cache
            "jdbc.schema-version", "V1",
            "io-impl", TestTables.LocalFileIO.class.getName()));
    var context = new ServletContextHandler();
    context.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(catalog))), "/*");
    var server = new Server(new InetSocketAddress("127.0.0.1", 0));
    server.setHandler(context);
    server.start();
    System.out.println(server.getURI().getPort());
  }
}
