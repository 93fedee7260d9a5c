// Copies all ACLs from one cluster to another, which MirrorMaker 2 does only for some ACLs on topics.
//
//   java -cp 'KAFKA_HOME/libs/*' CopyAcls.java MIRRORMAKER_PROPERTIES SOURCE_ALIAS TARGET_ALIAS
//
// The client settings of each cluster are the lines of the properties file that start with its alias. No ACL is deleted,
// and repeating the command is harmless.
// Exit codes: 0 all ACLs were copied, 1 some or all were not, 2 invalid usage.

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collection;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclPermissionType;

public final class CopyAcls {
  public static void main(String[] arguments) throws IOException, InterruptedException {
    if (arguments.length != 3) {
      System.err.println("usage: CopyAcls.java MIRRORMAKER_PROPERTIES SOURCE_ALIAS TARGET_ALIAS");
      System.exit(2);
    }
    Properties all = new Properties();
    try (InputStream file = Files.newInputStream(Path.of(arguments[0]))) {
      all.load(file);
    }
    boolean isComplete = false;
    try (Admin source = connect(all, arguments[1]); Admin target = connect(all, arguments[2])) {
      isComplete = copy(source.describeAcls(AclBindingFilter.ANY).values().get(), target);
    } catch (ExecutionException error) {
      System.err.println("cannot list the ACLs of " + arguments[1] + ": " + error.getCause());
    }
    System.exit(isComplete ? 0 : 1);
  }

  private static Admin connect(Properties all, String alias) {
    Properties own = new Properties();
    for (String key : all.stringPropertyNames()) {
      if (key.startsWith(alias + ".")) {
        own.setProperty(key.substring(alias.length() + 1), all.getProperty(key));
      }
    }
    if (!own.containsKey("bootstrap.servers")) {
      System.err.println("the properties file does not set " + alias + ".bootstrap.servers");
      System.exit(2);
    }
    return Admin.create(own);
  }

  /** Copies the deny ACLs first, so that the target never grants access that the source denies. */
  private static boolean copy(Collection<AclBinding> acls, Admin target) throws InterruptedException {
    if (!create(acls, AclPermissionType.DENY, target)) {
      System.err.println("no allow ACL was copied, because a deny ACL is missing");
      return false;
    }
    return create(acls, AclPermissionType.ALLOW, target);
  }

  private static boolean create(Collection<AclBinding> acls, AclPermissionType type, Admin target) throws InterruptedException {
    boolean isComplete = true;
    for (AclBinding acl : acls) {
      if (acl.entry().permissionType() != type) {
        continue;
      }
      try {
        target.createAcls(List.of(acl)).all().get();
        System.out.println("copied " + acl);
      } catch (ExecutionException error) {
        System.err.println("NOT copied " + acl + ": " + error.getCause());
        isComplete = false;
      }
    }
    return isComplete;
  }
}
