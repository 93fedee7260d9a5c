// Serves Iceberg's reference REST catalog on loopback, with its state in SQLite and its tables in an S3 store.
// Usage: java -cp 'JARS/*' Catalog.java PORT FOLDER S3_ENDPOINT
import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.aws.s3.S3FileIO;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.ee10.servlet.ServletHolder;
import org.eclipse.jetty.server.Server;

void main(String[] args) throws Exception {
    var files = new S3FileIO();
    files.initialize(Map.of(
        "s3.endpoint", args[2],
        "s3.path-style-access", "true",
        "s3.access-key-id", "floetest",
        "s3.secret-access-key", "floetestsecret",
        "client.region", "us-east-1"));

    var catalog = new JdbcCatalog(_ -> files, null, true);
    catalog.initialize("test", Map.of(
        "uri", "jdbc:sqlite:" + args[1] + "/catalog.db?busy_timeout=30000",
        "warehouse", "s3://floe/warehouse",
        "jdbc.schema-version", "V1",
        "clients", "8"));

    var context = new ServletContextHandler();
    context.addServlet(new ServletHolder(new RESTCatalogServlet(new RESTCatalogAdapter(catalog))), "/*");
    var server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])));
    server.setHandler(context);
    server.start();
    server.join();
}
